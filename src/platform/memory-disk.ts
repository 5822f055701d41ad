import { EMPTY, fromByteString, toByteString } from "../base/bytes.ts";
import { StoreError } from "../base/errors.ts";
import type { Clock } from "./clock.ts";
import type { Database, DatabaseLog, Disk, DiskFile, DiskLock } from "./disk.ts";
import { DatabaseItem, MemoryDatabase } from "./memory-database.ts";
import { type ChangeSteps, never, OpenItem } from "./memory-handle.ts";
import type { Random } from "./random.ts";

/** Milliseconds, or a range to pick them from at random. */
export type Latency = number | readonly [number, number];

export interface MemoryDiskOptions {
  readonly clock: Clock;
  readonly random: Random;
  /** For reading, listing and opening. Default 0: in the next event loop iteration. */
  readonly readMs?: Latency;
  /** For writes without `sync`. Default 0. */
  readonly writeMs?: Latency;
  /** For writes with `sync`. Default 0. */
  readonly syncMs?: Latency;
}

/** Which unsynced writes survive a power loss: none, the oldest, a random subset, or one of these three at random. */
export type KeepUnsynced = "none" | "prefix" | "holes" | "any";

export interface CrashOptions {
  readonly keepUnsynced?: KeepUnsynced;
  /** Torn writes: surviving writes to files are truncated at a random byte. Default: decided at random. */
  readonly tear?: boolean;
}

/** A call that is in flight or not synced yet. */
interface DiskEffect {
  /** Makes the change visible to readers. Undefined once it is. */
  makeVisible: (() => void) | undefined;
  /** Makes the change durable. `part` in (0, 1]: the fraction of a write to a file that survives. */
  readonly keep: (whole: boolean, part: number) => void;
  readonly tearable: boolean;
  /** The changed file or database. Undefined if the call creates, renames or removes something. */
  readonly item: object | undefined;
}

/** With more unsynced writes than this, the oldest are written back, as in a real kernel. */
const MAX_UNSYNCED = 64;

class FileItem {
  readonly kind = "file";
  live: Uint8Array;
  durable: Uint8Array;
  busyUntil = 0;

  constructor(size: number) {
    this.live = new Uint8Array(size);
    this.durable = new Uint8Array(size);
  }

  /** A copy of the state that would survive a power loss. */
  copy(): FileItem {
    const copy = new FileItem(0);
    copy.durable = this.durable.slice();
    return copy;
  }
}

interface DirectoryItem {
  readonly kind: "directory";
}

type DiskItem = DatabaseItem | FileItem | DirectoryItem;

/** Writes in place if the bytes fit. Readers have copies. */
function written(file: Uint8Array, position: number, bytes: Uint8Array): Uint8Array {
  let target = file;
  if (position + bytes.length > file.length) {
    target = new Uint8Array(position + bytes.length);
    target.set(file);
  }
  target.set(bytes, position);
  return target;
}

const within = (path: string, above: string): boolean => above === "" || path === above || path.startsWith(`${above}/`);
const parentOf = (path: string): string => path.slice(0, Math.max(0, path.lastIndexOf("/")));

export class MemoryDisk implements Disk {
  /** Called when a mutating call begins and when it completes, so that a test can inject a power loss there. */
  onStep: ((what: string, path: string) => void) | undefined;
  /** A write fails with `DISK_FULL` if all files and databases would then take more than this. */
  volumeBytes: number | undefined;
  /** While this is set, it replaces the option `syncMs`. */
  syncMs: Latency | undefined;
  /** @internal If it returns true, this mutating call fails for lack of file descriptors, and has no effect. */
  lacksDescriptor: ((what: string, path: string) => boolean) | undefined;

  readonly #clock: Clock;
  readonly #random: Random;
  readonly #latency: { readonly read: Latency; readonly write: Latency; readonly sync: Latency };
  #names = new Map<string, DiskItem>();
  #durableNames = new Map<string, DiskItem>();
  /** In-flight and unsynced calls, in the order in which they began. */
  #effects = new Set<DiskEffect>();
  #unsynced: DiskEffect[] = [];
  /** @internal The number of the current process. `crash` and `release` begin the next one. */
  processEpoch: number = 1;
  /** The process that holds the disk's lock. */
  #lockedIn: number | undefined;
  /** @internal The sequence number of the last write to a database. */
  sequence: number = 0;
  #held: (() => void)[] | undefined;
  #stallEnds = 0;
  #spaceLeft = Infinity;
  #failing: { readonly code: "DISK_FAILED" | "DISK_FULL"; readonly path: string } | undefined;
  #metaBusyUntil = 0;

  constructor({ clock, random, readMs = 0, writeMs = 0, syncMs = 0 }: MemoryDiskOptions) {
    this.#clock = clock;
    this.#random = random;
    this.#latency = { read: readMs, write: writeMs, sync: syncMs };
  }

  /** Simulates a power loss. Unsynced changes are lost, or some survive. The disk can be reopened at once. */
  crash(options: CrashOptions = {}): void {
    const requested = options.keepUnsynced ?? "any";
    const keep =
      requested === "any" ? (["none", "prefix", "holes"] as const)[Math.floor(this.#random.next() * 3)]! : requested;
    const tear = options.tear ?? this.#random.next() < 0.5;
    const effects = [...this.#effects];
    const count = keep === "prefix" ? Math.floor(this.#random.next() * (effects.length + 1)) : effects.length;
    for (let i = 0; i < count && keep !== "none"; i++) {
      const effect = effects[i]!;
      if (keep === "holes" && this.#random.next() < 0.5) continue;
      effect.keep(false, tear && effect.tearable ? Math.max(0.01, this.#random.next()) : 1);
    }
    this.#names = new Map(this.#durableNames);
    for (const item of this.#names.values()) {
      if (item.kind === "database") {
        item.live = item.durable.clone();
        item.order.clear();
        item.bytes = 0;
        for (const [key, value] of item.live.entries()) item.bytes += key.length + value.length;
      } else if (item.kind === "file") item.live = item.durable.slice();
    }
    this.#startProcess();
  }

  /** Simulates `kill -9`: releases locks. Each call in flight may or may not take effect. Nothing becomes durable. */
  release(): void {
    for (const effect of this.#effects) {
      if (effect.makeVisible === undefined) continue;
      if (this.#random.next() < 0.5) {
        effect.makeVisible();
        effect.makeVisible = undefined;
        this.#unsynced.push(effect);
      } else this.#effects.delete(effect);
    }
    this.#startProcess(this.#effects, this.#unsynced);
  }

  /**
   * Saves a copy of the durable state. The returned function rolls the disk back to it, like restoring the
   * snapshot of a virtual machine, or makes another disk a copy of it. Call it while no process runs there.
   */
  checkpoint(): (into?: MemoryDisk) => void {
    const copied = (names: ReadonlyMap<string, DiskItem>): Map<string, DiskItem> =>
      new Map([...names].map(([name, item]) => [name, item.kind === "directory" ? item : item.copy()]));
    const saved = copied(this.#durableNames);
    return (into = this) => {
      into.#durableNames = copied(saved);
      into.crash({ keepUnsynced: "none" });
    };
  }

  /** Stalls the completion of all calls: for `how` milliseconds, or from a call with `true` until one with `false`. */
  stall(how: boolean | number): void {
    if (typeof how === "number") {
      this.#stallEnds = Math.max(this.#stallEnds, this.#clock.now() + how);
      return;
    }
    if (how) {
      this.#held ??= [];
      return;
    }
    const held = this.#held ?? [];
    this.#held = undefined;
    this.#stallEnds = 0;
    for (const complete of held) this.#clock.defer(complete);
  }

  /** After `afterBytes` more bytes, writes fail with `DISK_FULL`. `undefined` removes the limit. */
  fillUp(afterBytes: number | undefined): void {
    this.#spaceLeft = afterBytes ?? Infinity;
  }

  /** The next write at or below `path` fails. It may or may not take effect. */
  failNextWrite(code: "DISK_FAILED" | "DISK_FULL" = "DISK_FAILED", path: string = ""): void {
    this.#failing = { code, path };
  }

  /** Flips one bit of a stored value or file at or below `path`, and returns where. Undefined if there is none. */
  flipBit(path: string = ""): string | undefined {
    const found = [...this.#names].filter(([name, item]) => within(name, path) && sizeOf(item) > 0);
    if (found.length === 0) return undefined;
    const [name, item] = found[this.#randomInt(found.length)]!;
    const change = (bytes: Uint8Array): [Uint8Array, number] => {
      const changed = bytes.slice();
      const at = this.#randomInt(bytes.length);
      changed[at]! ^= 1 << this.#randomInt(8);
      return [changed, at];
    };
    if (item.kind === "file") {
      const [changed, at] = change(item.live);
      item.live = changed;
      item.durable = changed.slice();
      return `${name} byte ${at}`;
    }
    if (item.kind === "directory") return undefined;
    const key = [...item.live.keys()][this.#randomInt(item.live.size)]!;
    const value = item.live.get(key)!;
    if (value.length === 0) return undefined;
    const [changed, at] = change(value);
    item.live.set(key, changed);
    if (item.durable.has(key)) item.durable.set(key, changed);
    return `${name} key ${[...fromByteString(key)].join(".")} byte ${at}`;
  }

  lock(): Promise<DiskLock> {
    return this.read(() => {
      const processEpoch = this.processEpoch;
      if (this.#lockedIn === processEpoch) throw new StoreError("DATA_DIR_IN_USE");
      this.#lockedIn = processEpoch;
      const close = (): void => {
        if (this.#lockedIn === processEpoch) this.#lockedIn = undefined;
      };
      return { close: () => (processEpoch === this.processEpoch ? this.read(close) : never) };
    });
  }

  openDatabase(
    path: string,
    options: { readonly create: boolean; readonly writeBufferBytes?: number },
  ): Promise<Database> {
    const opened = (item: DatabaseItem): Database => {
      if (item.isCorrupt) throw missingError(path);
      if (item.openIn === this.processEpoch) {
        throw new StoreError("DATA_DIR_IN_USE", {
          message: `quorate: the data directory is in use: ${path} is open`,
          details: { path },
        });
      }
      item.openIn = this.processEpoch;
      item.hasTables ||= item.live.size > 0;
      // Opening a LevelDB database also syncs its log and the directory entries beside it.
      this.sync(undefined);
      this.sync(item);
      return new MemoryDatabase(this, path, item);
    };
    if (!options.create) {
      return this.read(() => {
        const item = this.#names.get(path);
        if (item?.kind !== "database") throw missingError(path);
        return opened(item);
      });
    }
    const item = new DatabaseItem();
    const processEpoch = this.processEpoch;
    return this.#create(path, item).then(() => (processEpoch === this.processEpoch ? opened(item) : never));
  }

  openLog(path: string): Promise<DatabaseLog | undefined> {
    return this.read(() => {
      const item = this.#names.get(path);
      if (item?.kind !== "database" || item.isCorrupt) throw missingError(path);
      if (item.hasTables) return undefined;
      return {
        bytes: item.bytes,
        getSync(key, from, length) {
          const value = item.live.get(toByteString(key));
          return value === undefined || from + length > value.length ? undefined : value.slice(from, from + length);
        },
        closeFile() {},
      };
    });
  }

  openFile(path: string, options: { readonly create: boolean; readonly sizeBytes?: number }): Promise<DiskFile> {
    if (!options.create) {
      return this.read(() => {
        const item = this.#names.get(path);
        if (item?.kind !== "file") throw missingError(path);
        return new MemoryFile(this, path, item);
      });
    }
    const item = new FileItem(options.sizeBytes ?? 0);
    return this.#create(path, item).then(() => new MemoryFile(this, path, item));
  }

  exists(path: string): Promise<boolean> {
    return this.read(() => [...this.#names.keys()].some((name) => within(name, path)));
  }

  freeBytes(): Promise<number> {
    return this.read(() => this.#freeBytes);
  }

  get #freeBytes(): number {
    if (this.volumeBytes === undefined) return this.#spaceLeft;
    let used = 0;
    for (const item of this.#names.values()) used += item.kind === "database" ? item.bytes : sizeOf(item);
    return Math.min(this.#spaceLeft, Math.max(0, this.volumeBytes - used));
  }

  list(path: string): Promise<readonly string[]> {
    return this.read(() => {
      const below = new Set<string>();
      const prefix = path === "" ? 0 : path.length + 1;
      for (const name of this.#names.keys()) {
        if (name !== path && within(name, path)) below.add(name.slice(prefix).split("/", 1)[0]!);
      }
      return [...below].sort();
    });
  }

  makeDirectory(path: string): Promise<void> {
    const item: DirectoryItem = { kind: "directory" };
    return this.change("make directory", path, "sync", 0, {
      check: () => this.#makeParents(path),
      makeVisible: () => {
        if (!this.#names.has(path)) this.#names.set(path, item);
      },
      keep: () => {
        if (!this.#durableNames.has(path)) this.#durableNames.set(path, item);
      },
    });
  }

  remove(path: string): Promise<void> {
    return this.change("remove", path, "sync", 0, {
      makeVisible: () => {
        for (const name of [...this.#names.keys()]) if (within(name, path)) this.#names.delete(name);
      },
      keep: (whole) => {
        for (const [name, item] of [...this.#durableNames]) {
          if (!within(name, path)) continue;
          // After a power loss, only some of the files may be gone. Directories are removed last.
          if (whole) this.#durableNames.delete(name);
          else if (item.kind !== "directory" && this.#random.next() < 0.5) {
            if (item.kind === "database" && this.#random.next() < 0.5) item.isCorrupt = true;
            else this.#durableNames.delete(name);
          }
        }
      },
    });
  }

  rename(from: string, to: string): Promise<void> {
    const move = (names: Map<string, DiskItem>): void => {
      const moved = [...names].filter(([name]) => within(name, from));
      if (moved.length === 0) return;
      if (names.get(to)?.kind !== undefined) names.delete(to);
      for (const [name, item] of moved) {
        names.delete(name);
        names.set(to + name.slice(from.length), item);
      }
    };
    return this.change("rename", from, "sync", 0, {
      check: () => {
        const names = [...this.#names.keys()];
        if (!names.some((name) => within(name, from))) throw missingError(from);
        const target = this.#names.get(to);
        const full = names.some((name) => name !== to && within(name, to));
        if (full || target?.kind === "database") throw existsError(to);
      },
      makeVisible: () => {
        move(this.#names);
      },
      keep: () => move(this.#durableNames),
    });
  }

  /** @internal True if at most one call is in flight or unsynced. */
  get isSettled(): boolean {
    return this.#effects.size <= 1;
  }

  /** @internal Syncs the file or, without `item`, the changes to directory entries. */
  sync(item: DiskItem | undefined): void {
    for (const effect of [...this.#unsynced]) {
      if (effect.item !== item) continue;
      effect.keep(item === undefined, 1);
      this.#forget(effect);
    }
  }

  #randomInt(below: number): number {
    return Math.floor(this.#random.next() * below);
  }

  #startProcess(effects: Set<DiskEffect> = new Set(), unsynced: DiskEffect[] = []): void {
    this.processEpoch++;
    this.#effects = effects;
    this.#unsynced = unsynced;
    if (this.#held !== undefined) this.#held = [];
    this.#failing = undefined;
    this.#metaBusyUntil = 0;
    for (const item of this.#names.values()) if (item.kind !== "directory") item.busyUntil = 0;
  }

  #makeParents(path: string): void {
    for (let above = parentOf(path); above !== ""; above = parentOf(above)) {
      const found = this.#names.get(above);
      if (found === undefined) {
        const item: DirectoryItem = { kind: "directory" };
        this.#names.set(above, item);
        this.#durableNames.set(above, item);
      } else if (found.kind === "file") throw existsError(above);
    }
  }

  #create(path: string, item: DatabaseItem | FileItem): Promise<void> {
    return this.change(`create ${item.kind}`, path, "sync", sizeOf(item), {
      check: () => {
        if (this.#names.has(path)) throw existsError(path);
        this.#makeParents(path);
      },
      makeVisible: () => {
        this.#names.set(path, item);
      },
      keep: () => {
        this.#durableNames.set(path, item);
      },
    });
  }

  #forget(effect: DiskEffect): void {
    this.#effects.delete(effect);
    const at = this.#unsynced.indexOf(effect);
    if (at >= 0) this.#unsynced.splice(at, 1);
  }

  #delay(latency: Latency): number {
    if (typeof latency === "number") return latency;
    return latency[0] + this.#random.next() * (latency[1] - latency[0]);
  }

  /** Runs `complete` after the call's latency, if its process is still alive. Calls on one item complete in order. */
  #later(latency: Latency, item: { busyUntil: number } | undefined, complete: () => void): void {
    const processEpoch = this.processEpoch;
    const now = this.#clock.now();
    const before = item === undefined ? this.#metaBusyUntil : item.busyUntil;
    const due = Math.max(now + this.#delay(latency), before, this.#stallEnds);
    if (item === undefined) this.#metaBusyUntil = due;
    else item.busyUntil = due;
    const run = (): void => {
      if (processEpoch !== this.processEpoch) return;
      if (this.#held !== undefined) this.#held.push(run);
      else if (this.#stallEnds > this.#clock.now()) this.#clock.after(this.#stallEnds - this.#clock.now(), run);
      else complete();
    };
    if (due > now) this.#clock.after(due - now, run);
    else this.#clock.defer(run);
  }

  /** @internal */
  read<T>(run: () => T): Promise<T> {
    return new Promise((resolve, reject) => {
      this.#later(this.#latency.read, undefined, () => {
        try {
          resolve(run());
        } catch (error) {
          reject(error);
        }
      });
    });
  }

  /** @internal */
  change(
    what: string,
    path: string,
    level: "write" | "sync",
    bytes: number,
    steps: ChangeSteps,
    item?: { busyUntil: number },
  ): Promise<void> {
    return new Promise((resolve, reject) => {
      const processEpoch = this.processEpoch;
      const effect: DiskEffect = {
        makeVisible: steps.makeVisible,
        keep: steps.keep,
        tearable: steps.tearable === true,
        item,
      };
      this.#effects.add(effect);
      const fail = (code: "DISK_FAILED" | "DISK_FULL"): void => {
        // A failed write may or may not take effect.
        if (this.#random.next() < 0.5) {
          effect.makeVisible?.();
          effect.makeVisible = undefined;
          this.#unsynced.push(effect);
        } else this.#effects.delete(effect);
        reject(new StoreError(code, { outcome: "unknown", details: { path, reason: "injected" } }));
      };
      this.onStep?.(`begin ${what}`, path);
      if (processEpoch !== this.processEpoch) return;
      this.#later(level === "sync" ? (this.syncMs ?? this.#latency.sync) : this.#latency.write, item, () => {
        const failing = this.#failing;
        if (failing !== undefined && within(path, failing.path)) {
          this.#failing = undefined;
          fail(failing.code);
          return;
        }
        if (bytes > this.#freeBytes) {
          fail("DISK_FULL");
          return;
        }
        this.#spaceLeft -= bytes;
        try {
          if (this.lacksDescriptor?.(what, path)) throw shortageError(path);
          steps.check?.();
        } catch (error) {
          this.#effects.delete(effect);
          reject(error);
          return;
        }
        effect.makeVisible?.();
        effect.makeVisible = undefined;
        if (level === "sync") {
          // Syncing a directory also persists all earlier changes to directory entries.
          if (item === undefined) this.sync(undefined);
          steps.keep(true, 1);
          this.#effects.delete(effect);
        } else {
          this.#unsynced.push(effect);
          if (this.#unsynced.length > MAX_UNSYNCED) {
            const oldest = this.#unsynced[0]!;
            oldest.keep(false, 1);
            this.#forget(oldest);
          }
        }
        this.onStep?.(`end ${what}`, path);
        if (processEpoch === this.processEpoch) resolve();
      });
    });
  }
}

function sizeOf(item: DiskItem): number {
  return item.kind === "database" ? item.live.size : item.kind === "file" ? item.live.length : 0;
}

function missingError(path: string): StoreError {
  return new StoreError("DISK_FAILED", {
    message: `quorate: ${path} is missing`,
    details: { path, reason: "missing" },
  });
}

function shortageError(path: string): StoreError {
  return new StoreError("DISK_FAILED", {
    message: `quorate: no file descriptor is free for ${path}`,
    details: { path, reason: "failed", isDescriptorShortage: true },
  });
}

function existsError(path: string): StoreError {
  return new StoreError("DISK_FAILED", { message: `quorate: ${path} exists`, details: { path, reason: "exists" } });
}

class MemoryFile extends OpenItem<FileItem> implements DiskFile {
  read({ position, length } = { position: 0, length: Infinity }): Promise<Uint8Array> {
    return this.runRead(() => {
      if (this.isClosed) throw this.closedError();
      return this.item.live.slice(position, position + length);
    });
  }

  write(position: number, given: Uint8Array): Promise<void> {
    const item = this.item;
    const bytes = given.slice();
    return this.change("write", "write", bytes.length, {
      makeVisible: () => {
        item.live = written(item.live, position, bytes);
      },
      keep: (_whole, part) => {
        const length = part >= 1 ? bytes.length : Math.floor(bytes.length * part);
        item.durable = written(item.durable, position, length === 0 ? EMPTY : bytes.subarray(0, length));
      },
      tearable: true,
    });
  }

  sync(): Promise<void> {
    return this.change("sync", "sync", 0, {
      makeVisible: () => {},
      keep: (whole) => {
        if (whole) this.host.sync(this.item);
      },
    });
  }
}
