/** Random numbers from the Web Crypto API. They also work without HTTPS. */
import type { Random } from "../random.ts";

export const webRandom: Random = {
  next: () => crypto.getRandomValues(new Uint32Array(1))[0]! / 0x1_0000_0000,
  bytes: (length) => crypto.getRandomValues(new Uint8Array(length)),
};
