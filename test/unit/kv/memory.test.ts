/**
 * What the key index counts, compared with the memory that it really takes.
 * @module-tag nightly
 */
import { describe, expect, test } from "vitest";
import { EMPTY } from "../../../src/base/bytes.ts";
import { prng } from "../../../src/base/prng.ts";
import { CompactedTombstones } from "../../../src/kv/compacted-tombstones.ts";
import { Compactor } from "../../../src/kv/compaction.ts";
import { KeyIndex } from "../../../src/kv/key-index.ts";
import { Store } from "../../../src/kv/store.ts";
import { StateRecords } from "../../../src/state-machine/records.ts";
import { StateHash } from "../../../src/state-machine/state-hash.ts";
import { retainedBy } from "../../support/memory.ts";
import { bytes, MemoryState } from "../../support/state.ts";
import { emptyLessor } from "../lease/records.ts";

const QUOTA = 4 << 20;

/** The values of a member are on its disk, so they must not count here. */
class StateWithoutValues extends MemoryState {
  override writeRevision(): void {}
  override dropRevision(): void {}
}

/** A store without caches, whose memory is that of its index. */
class Filler {
  readonly store: Store;
  readonly #compactor: Compactor;
  readonly #nameOf: (i: number) => string;
  readonly #random = prng(1);
  #puts = 0;

  constructor(nameOf: (i: number) => string) {
    const records = new StateRecords(new StateWithoutValues(), new StateHash(), emptyLessor());
    const keys = new KeyIndex(new Uint8Array(8));
    this.store = new Store(records, { keys, liveKeys: 0, revision: 1, compactRevision: -1 }, 0, 0);
    this.#compactor = new Compactor(this.store, -1, () => {});
    this.#nameOf = nameOf;
  }

  put(): void {
    this.store.beginWrite();
    this.store.put({ kind: "put", key: bytes(this.#nameOf(this.#puts++)), value: EMPTY });
    this.store.endWrite();
  }

  fill(): void {
    while (this.store.indexBytes < QUOTA) this.put();
  }

  /** Deletes a random share of the keys that were created after revision `since`, and compacts their tombstones. */
  delete(share: number, since: number = 0): void {
    const { store } = this;
    store.beginWrite();
    for (const key of store.keys.page(EMPTY, undefined, Infinity)) {
      if (store.keys.createOf(key, 0) > since && this.#random() < share) store.delete(key, false);
    }
    store.endWrite();
    this.put();
    store.compact(store.revision);
    this.#compactor.step(Infinity);
  }
}

const ascending = (i: number): string => `jobs/${String(i).padStart(12, "0")}`;
const scattered = (i: number): string => ascending(Math.imul(i, 0x9e37_79b1) >>> 0);

describe.each([
  ["ascending", ascending],
  ["scattered", scattered],
])("the index of %s keys", (_, nameOf) => {
  test.each([1 / 10, 1 / 3, 1])("counts less by the share of deleted keys: %d", (share) => {
    const filler = new Filler(nameOf);
    filler.fill();
    filler.delete(share);
    expect(filler.store.indexBytes / QUOTA).toBeCloseTo(1 - share, 1);
  });

  test.each([
    ["a third of all keys", (filler: Filler) => filler.delete(1 / 3)],
    ["a tenth of all keys", (filler: Filler) => filler.delete(1 / 10)],
    ["nearly all new keys", (filler: Filler, since: number) => filler.delete(0.99, since)],
  ])("takes about what it counts, if it is filled again and again and loses %s", (_, remove) => {
    const { value, bytes } = retainedBy(() => {
      const filler = new Filler(nameOf);
      for (let cycle = 0; cycle < 6; cycle++) {
        const since = filler.store.revision;
        filler.fill();
        remove(filler, since);
      }
      filler.fill();
      return filler;
    });
    expect(bytes / value.store.indexBytes).toBeLessThan(1.4);
  });
});

test("a read at an old revision finds a key that was deleted since, after leaves have merged", () => {
  const keys = new KeyIndex(new Uint8Array(8));
  const numbers = Array.from({ length: 500 }, (_, i) => {
    const key = keys.add(bytes(ascending(i)));
    keys.append(key, 2, i, 2, 1, 20);
    return key;
  });
  const last = numbers.pop()!;
  for (const key of numbers) keys.append(key, 3, key, 0, 0, 20);
  keys.append(last, 5, 0, 0, 0, 20);
  for (const key of numbers.slice(1)) keys.remove(key);
  expect(keys.page(EMPTY, undefined, 10, 4)).toContain(last);
});

test("compacted tombstones take no more memory if the same keys are deleted again and again", () => {
  const { bytes } = retainedBy(() => {
    const dropped = new CompactedTombstones(QUOTA, 0);
    for (let revision = 1; revision < 300_000; revision++) dropped.add(ascending(revision % 1_000), revision);
    return dropped;
  });
  expect(bytes).toBeLessThan(QUOTA / 4);
});
