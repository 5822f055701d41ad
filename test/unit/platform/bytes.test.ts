/** Node's native implementations give the same results as plain JavaScript. */
import { expect, test } from "vitest";
import { concatBytes, EMPTY, fromByteString, toByteString } from "../../../src/base/bytes.ts";
import { useNodeBytes } from "../../../src/platform/node/bytes.ts";

test("native byte strings match at any length and buffer offset", () => {
  const all = Uint8Array.from({ length: 70_000 }, (_, i) => (i * 31) ^ (i >>> 8));
  const lengths = [...Array.from({ length: 300 }, (_, i) => i), 4_095, 4_096, 4_097, 65_536];
  const views = lengths.flatMap((length) => [0, 1, 777].map((at) => all.subarray(at, at + length)));
  const plain = views.map(toByteString);
  useNodeBytes();
  for (const [i, view] of views.entries()) {
    const text = toByteString(view);
    expect(text === plain[i]).toBe(true);
    expect(Buffer.compare(fromByteString(text), view)).toBe(0);
  }
});

test("the shared empty array cannot be detached by a transfer", () => {
  useNodeBytes();
  try {
    structuredClone(EMPTY, { transfer: [EMPTY.buffer as ArrayBuffer] });
  } catch {
    // Newer versions of Node throw. Older ones clone the buffer instead of transferring it.
  }
  expect(concatBytes([EMPTY, Uint8Array.of(7)])).toEqual(Uint8Array.of(7));
});
