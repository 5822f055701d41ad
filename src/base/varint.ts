/** Writes a tag and a number, and returns their end. Protobuf omits a field that is 0 or empty. */
export function writeField(to: Uint8Array, start: number, tag: number, n: number): number {
  if (n === 0) return start;
  let at = start;
  let rest = n;
  to[at++] = tag;
  for (; rest >= 0x80; rest = Math.floor(rest / 0x80)) to[at++] = (rest & 0x7f) | 0x80;
  to[at++] = rest;
  return at;
}

/** A negative int64 takes ten bytes. */
export function varintOf(n: bigint): number[] {
  const bytes: number[] = [];
  let rest = BigInt.asUintN(64, n);
  for (; rest >= 0x80n; rest >>= 7n) bytes.push(Number(rest & 0x7fn) | 0x80);
  return [...bytes, Number(rest)];
}
