/** npm installs one protobufjs for quorate and for the application, so they share its settings. */
import * as fc from "fast-check";
import protobuf from "protobufjs/minimal.js";
import { expect, onTestFinished, test, vi } from "vitest";
import { ProtobufReader, ProtobufWriter } from "../../../src/protocol/etcd/protobuf.ts";
import { testSeed } from "../../support/seed.ts";

const clamped = (value: bigint): number =>
  Math.max(Number.MIN_SAFE_INTEGER, Math.min(Number.MAX_SAFE_INTEGER, Number(value)));

/** Of each length, because a varint has seven bits in a byte. */
const anyId = fc
  .tuple(fc.integer({ min: 1, max: 64 }), fc.bigInt({ min: 0n, max: 2n ** 64n - 1n }))
  .map(([bits, value]) => BigInt.asIntN(64, BigInt.asUintN(bits, value)));

test.each([{}, { Long: null }, { Buffer: null }])(
  "64-bit integers are exact with the settings %o",
  async (settings) => {
    const configure = (values: object): void => {
      Object.assign(protobuf.util, values);
      protobuf.configure();
    };
    const before = { Long: protobuf.util.Long, Buffer: protobuf.util.Buffer };
    onTestFinished(() => configure(before));
    configure(settings);
    await fc.assert(
      fc.property(anyId, (id) => {
        const bytes = ProtobufWriter.encode({ write: (to) => to.id(id) }, undefined);
        expect(new ProtobufReader(bytes).signedId()).toBe(id);
        expect(new ProtobufReader(bytes).integer()).toBe(clamped(id));
        expect(new ProtobufReader(bytes).count()).toBe(clamped(BigInt.asUintN(64, id)));
      }),
      { seed: testSeed(), numRuns: 500, examples: [[-1n], [-(2n ** 63n)], [2n ** 63n - 1n], [2n ** 32n]] },
    );
  },
);

test("the writer does not use the application's allocator", () => {
  const alloc = vi.spyOn(protobuf.Writer, "alloc");
  onTestFinished(() => alloc.mockRestore());
  new ProtobufWriter().bytes(new Uint8Array(1_000)).finish();
  expect(alloc).not.toHaveBeenCalled();
});
