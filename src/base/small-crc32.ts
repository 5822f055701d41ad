/**
 * The browser build uses this in place of "crc-32" (scripts/rolldown.config.mjs). That library is CommonJS, so an
 * application's bundler cannot drop it. The client hashes only keys, which are too short to need a table.
 */

const POLYNOMIAL = 0xedb8_8320;

function buf(bytes: Uint8Array, previous: number): number {
  let crc = ~previous;
  for (let i = 0; i < bytes.length; i++) {
    crc ^= bytes[i]!;
    for (let bit = 0; bit < 8; bit++) crc = (crc >>> 1) ^ (POLYNOMIAL & -(crc & 1));
  }
  return ~crc;
}

const library: { readonly buf: typeof buf } = { buf };
export default library;
