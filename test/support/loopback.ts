/** Whether a socket can have any source address in 127.0.0.0/8. macOS has only 127.0.0.1. */
export const HAS_LOOPBACK_RANGE: boolean = process.platform !== "darwin";
