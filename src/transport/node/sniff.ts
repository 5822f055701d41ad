import type { Socket } from "node:net";

export type Protocol = "http1" | "http2" | "tls";

/** The start of HTTP/2's preface. No method of HTTP/1.1 begins with it. */
const HTTP2_START = "PRI";
/** The first byte of a TLS handshake, and of no text. */
const TLS_START = 0x16;
/** How long a new socket may be silent. */
const SILENCE_MS = 10_000;

/** Detects the protocol from the first bytes, and puts them back. */
export function sniffProtocol(socket: Socket, onKnown: (protocol: Protocol) => void): void {
  let head: Buffer = Buffer.alloc(0);
  const end = (): void => void socket.destroy();
  const sniff = (): void => {
    // Without a size, `read` returns only the first of the buffered chunks.
    const chunk: Buffer | null = socket.read(socket.readableLength || undefined);
    if (chunk === null) return;
    head = Buffer.concat([head, chunk]);
    const start = head.toString("latin1", 0, HTTP2_START.length);
    if (start.length < HTTP2_START.length && HTTP2_START.startsWith(start)) return;
    socket.off("readable", sniff).off("end", end).setTimeout(0, end);
    socket.unshift(head);
    onKnown(head[0] === TLS_START ? "tls" : start === HTTP2_START ? "http2" : "http1");
  };
  socket.on("readable", sniff).on("end", end).setTimeout(SILENCE_MS, end);
}
