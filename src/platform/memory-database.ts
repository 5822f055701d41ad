/** A database on the in-memory disk (memory-disk.ts), in the place of LevelDB. */
import { EmptyBTree } from "sorted-btree";
import { fromByteString, toByteString } from "../base/bytes.ts";
import type { Database, DatabaseIterator, DatabaseOp, DatabaseSnapshot, DatabaseWriter, RangeOptions } from "./disk.ts";
import { never, OpenItem } from "./memory-handle.ts";

/** Keys are byte strings. Clones are copy-on-write. */
type Tree = import("sorted-btree").default<string, Uint8Array>;

/** The library's default export differs between Node.js, bundlers and test runners, so clone an empty tree. */
const emptyTree = (): Tree => EmptyBTree.clone();

export class DatabaseItem {
  readonly kind = "database";
  live: Tree = emptyTree();
  durable: Tree = emptyTree();
  /** For each key, the sequence number of the last operation in `durable`. An older operation must not undo it. */
  readonly order: Map<string, number> = new Map();
  bytes = 0;
  busyUntil = 0;
  /** The process that has it open, as a value of `MemoryDisk.processEpoch`. */
  openIn: number | undefined;
  /** Some of its files are missing. */
  isCorrupt = false;
  /** True if the database was reopened after a write. LevelDB then has the records in tables. */
  hasTables = false;

  /** A copy of the state that would survive a power loss. */
  copy(): DatabaseItem {
    const copy = new DatabaseItem();
    copy.durable = this.durable.clone();
    copy.isCorrupt = this.isCorrupt;
    copy.hasTables = this.hasTables;
    return copy;
  }

  apply(ops: readonly (readonly [string, Uint8Array | undefined])[]): void {
    for (const [key, value] of ops) {
      const old = this.live.get(key);
      if (old !== undefined) this.bytes -= key.length + old.length;
      if (value === undefined) this.live.delete(key);
      else {
        this.live.set(key, value);
        this.bytes += key.length + value.length;
      }
    }
  }

  /** Operations may come in any order. An older one never undoes a newer one. */
  keep(sequence: number, ops: readonly (readonly [string, Uint8Array | undefined])[], alone: boolean): void {
    for (const [key, value] of ops) {
      if ((this.order.get(key) ?? 0) > sequence) continue;
      if (!alone) this.order.set(key, sequence);
      if (value === undefined) this.durable.delete(key);
      else this.durable.set(key, value);
    }
    if (alone) this.order.clear();
  }
}

export class MemoryDatabase extends OpenItem<DatabaseItem> implements Database {
  batch(ops: readonly DatabaseOp[], { sync }: { readonly sync: boolean }): Promise<void> {
    const writer = this.writer();
    for (const op of ops) {
      if (op.kind === "put") writer.put(op.key, op.value);
      else writer.del(op.key);
    }
    return writer.write({ sync });
  }

  writer(): DatabaseWriter {
    const list: (readonly [string, Uint8Array | undefined])[] = [];
    let bytes = 0;
    return {
      put: (key, value) => {
        list.push([toByteString(key), value.slice()]);
        bytes += key.length + value.length;
      },
      del: (key) => {
        list.push([toByteString(key), undefined]);
        bytes += key.length;
      },
      yieldToEventLoop: () => this.runRead(() => {}),
      write: ({ sync }) => {
        const sequence = ++this.host.sequence;
        return this.change("batch", sync ? "sync" : "write", bytes, {
          check: () => {
            if (this.isClosed) throw this.closedError();
          },
          makeVisible: () => this.item.apply(list),
          keep: (whole) => this.item.keep(sequence, list, whole && this.host.isSettled),
        });
      },
      abandon: () => Promise.resolve(),
    };
  }

  getSync(key: Uint8Array): Uint8Array | undefined {
    if (this.isClosed || this.isDead) throw this.closedError();
    return this.item.live.get(toByteString(key))?.slice();
  }

  iterate(range: RangeOptions): DatabaseIterator {
    if (this.isClosed) throw this.closedError();
    return this.#iterator(this.item.live.clone(), range);
  }

  snapshot(): DatabaseSnapshot {
    if (this.isClosed) throw this.closedError();
    const tree = this.item.live.clone();
    return { iterate: (range) => this.#iterator(tree, range), close: () => Promise.resolve() };
  }

  sizeBytes(): Promise<number> {
    return this.runRead(() => this.item.bytes);
  }

  storedBytes(gte: Uint8Array, lt: Uint8Array): Promise<number> {
    return this.runRead(() => {
      let bytes = 0;
      for (const [key, value] of select(this.item.live, { gte, lt })) bytes += key.length + value.length;
      return bytes;
    });
  }

  /** There are no tables here. */
  obsoleteBytes(): Promise<number> {
    return this.runRead(() => 0);
  }

  /** Deleted records take no space here. */
  compact(_gte: Uint8Array, _lt: Uint8Array): Promise<void> {
    return this.runRead(() => {});
  }

  /** Only records have checksums here. */
  verify(): Promise<void> {
    return this.runRead(() => {});
  }

  override close(): Promise<void> {
    return this.runRead(() => {
      if (!this.isClosed && this.item.openIn === this.processEpoch) this.item.openIn = undefined;
      this.isClosed = true;
    });
  }

  #iterator(tree: Tree, range: RangeOptions): DatabaseIterator {
    const pairs = select(tree, range);
    let closed = false;
    return {
      next: (count) =>
        this.runRead(() => {
          if (closed || this.isClosed) throw this.closedError();
          const found: (readonly [Uint8Array, Uint8Array])[] = [];
          while (found.length < count) {
            const step = pairs.next();
            if (step.done === true) break;
            found.push([fromByteString(step.value[0]), step.value[1].slice()]);
          }
          return found;
        }),
      close: () => {
        closed = true;
        return this.isDead ? never : Promise.resolve();
      },
    };
  }
}

function* select(tree: Tree, { gte, lt, reverse }: RangeOptions): Generator<[string, Uint8Array]> {
  const low = gte === undefined ? "" : toByteString(gte);
  const high = lt === undefined ? undefined : toByteString(lt);
  if (reverse === true) {
    for (const pair of tree.entriesReversed(high, undefined, true)) {
      if (pair[0] < low) return;
      yield pair;
    }
    return;
  }
  for (const pair of tree.entries(low)) {
    if (high !== undefined && pair[0] >= high) return;
    yield pair;
  }
}
