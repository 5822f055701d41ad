import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { toHex } from "../../../src/base/bytes.ts";
import { KeyspaceChecksum } from "../../../src/storage/keyspace-checksum.ts";
import { withRecordCrc } from "../../../src/storage/state-record.ts";
import { FROZEN } from "../../support/frozen.ts";
import { testSeed } from "../../support/seed.ts";
import { checksum, revisionKey } from "../../support/storage.ts";

const seed = testSeed();

function encoded(keyspaceChecksum: KeyspaceChecksum): Uint8Array {
  const bytes = new Uint8Array(3 + keyspaceChecksum.encodedBytes);
  keyspaceChecksum.encodeInto(bytes, 3);
  return bytes;
}

const lease = (id: number, value: number): readonly [Uint8Array, Uint8Array] => {
  const key = Uint8Array.of(2, id);
  return [key, withRecordCrc(key, Uint8Array.of(value), checksum)];
};
const revision = (main: number, sub = 0): readonly [Uint8Array, Uint8Array] => {
  const key = revisionKey(main, sub);
  return [key, withRecordCrc(key, Uint8Array.of(main & 255), checksum)];
};

function checksumOf(records: readonly (readonly [Uint8Array, Uint8Array])[]): KeyspaceChecksum {
  const keyspaceChecksum = new KeyspaceChecksum();
  for (const [key, stored] of records) keyspaceChecksum.add(key, stored);
  return keyspaceChecksum;
}

describe("KeyspaceChecksum", () => {
  test("golden bytes: highest revision, spaces with counts and sums", () => {
    const keyspaceChecksum = checksumOf([revision(5, 1), lease(1, 9)]);
    keyspaceChecksum.advanceHighest(5, 1);
    const sum = new DataView(lease(1, 9)[1].buffer).getUint32(0).toString(16).padStart(16, "0");
    expect(toHex(encoded(keyspaceChecksum).subarray(3)), FROZEN).toBe(
      `${"0000000000000005"}${"00000001"}02${"01"}${"0000000000000001"}${"0000000000000006"}02${"0000000000000001"}${sum}`,
    );
  });

  test("a revision is new only if it is above every revision ever written", () => {
    const keyspaceChecksum = new KeyspaceChecksum();
    expect(keyspaceChecksum.advanceHighest(0, 0)).toBe(true);
    expect(keyspaceChecksum.advanceHighest(4, 1)).toBe(true);
    expect(keyspaceChecksum.advanceHighest(4, 1)).toBe(false);
    expect(keyspaceChecksum.advanceHighest(4, 0)).toBe(false);
    expect(keyspaceChecksum.advanceHighest(3, 9)).toBe(false);
    expect(keyspaceChecksum.advanceHighest(4, 2)).toBe(true);
    expect(keyspaceChecksum.clone().advanceHighest(4, 2)).toBe(false);
  });

  test("describes a mismatch", () => {
    const records = [revision(1), revision(2), lease(1, 1), lease(2, 2)];
    const keyspaceChecksum = checksumOf(records);
    expect(keyspaceChecksum.describeMismatch(checksumOf([...records].reverse()))).toBeUndefined();
    expect(keyspaceChecksum.describeMismatch(checksumOf(records.slice(1)))).toMatch(
      /space 1 should hold 2 records and holds 1/,
    );
    expect(checksumOf(records.slice(2)).describeMismatch(keyspaceChecksum)).toMatch(
      /space 1 should hold 0 records and holds 2/,
    );
    expect(keyspaceChecksum.describeMismatch(checksumOf([revision(1), revision(3), ...records.slice(2)]))).toMatch(
      /not the ones/,
    );
    expect(keyspaceChecksum.describeMismatch(checksumOf([...records.slice(0, 3), lease(2, 3)]))).toMatch(
      /not the ones/,
    );
  });

  test(`matches the set of records, also after encoding and decoding (seed ${seed})`, async () => {
    const operation = fc.tuple(fc.nat(5), fc.nat(3), fc.boolean(), fc.boolean());
    await fc.assert(
      fc.property(fc.array(operation), (operations) => {
        const held = new Map<string, readonly [Uint8Array, Uint8Array]>();
        let keyspaceChecksum = new KeyspaceChecksum();
        for (const [id, value, isRevision, removes] of operations) {
          const [key, stored] = isRevision ? revision(id, value) : lease(id, value);
          const old = held.get(toHex(key));
          if (old !== undefined) keyspaceChecksum.subtract(...old);
          held.delete(toHex(key));
          if (!removes) {
            keyspaceChecksum.add(key, stored);
            held.set(toHex(key), [key, stored]);
          }
          keyspaceChecksum = KeyspaceChecksum.decode(encoded(keyspaceChecksum.clone()), 3);
        }
        expect(keyspaceChecksum.describeMismatch(checksumOf([...held.values()]))).toBeUndefined();
        // An empty key space leaves no trace, so equal contents have equal bytes.
        expect(toHex(encoded(keyspaceChecksum))).toBe(toHex(encoded(checksumOf([...held.values()]))));
      }),
      { seed },
    );
  });

  test(`random bytes are decoded or rejected, and a wrong length is rejected (seed ${seed})`, async () => {
    const bytes = encoded(checksumOf([revision(1), lease(1, 1)]));
    expect(() => KeyspaceChecksum.decode(Uint8Array.from([...bytes, 0]), 3)).toThrow(RangeError);
    for (let length = 0; length < bytes.length; length++) {
      expect(() => KeyspaceChecksum.decode(bytes.subarray(0, length), 3)).toThrow(RangeError);
    }
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 70 }), (random) => {
        try {
          KeyspaceChecksum.decode(random, 0);
        } catch (error) {
          expect(error).toBeInstanceOf(RangeError);
        }
      }),
      { seed },
    );
  });
});
