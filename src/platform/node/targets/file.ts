/** A backup target in a directory, such as a volume that all replicas mount. */
import { randomUUID } from "node:crypto";
import type { Dir } from "node:fs";
import { type FileHandle, link, mkdir, open, opendir, readdir, rm, stat } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import { StoreError } from "../../../base/errors.ts";
import type { BackupTarget } from "../../backup-target.ts";
import { syncDirectory, writeFileAtomically } from "../files.ts";
import { type MountTables, whyNotMounted } from "../mounts.ts";

/** A killed process leaves the file that it was writing. No upload pauses for this long. */
const ABANDONED_MS = 3_600_000;

/** A listing reports its progress after this many names, and lets other calls run. */
const PAGE_NAMES = 32;
/** A directory that was listed within this time needs no pages, because a call may take eight seconds. */
const FAST_LISTING_MS = 2_000;

/** How many of Node.js's four file threads a target may use. With one, the fsync of a snapshot would delay each poll. */
const THREADS = 2;
const READ_BYTES = 256 << 10;

/** The last code is from the permission model of Node.js. */
const UNREADABLE: ReadonlySet<string | undefined> = new Set(["EACCES", "EPERM", "ERR_ACCESS_DENIED"]);

/** What `link` fails with on a volume without hard links. */
const NO_LINKS: ReadonlySet<string | undefined> = new Set(["EPERM", "ENOTSUP", "ENOSYS"]);

/** Runs one short step of a call when it is its turn. */
type InTurn = <T>(step: () => Promise<T>) => Promise<T>;

const unless =
  (code: string) =>
  (error: NodeJS.ErrnoException): undefined => {
    if (error.code !== code) throw error;
  };

/** Callers get its permits in the order in which they ask. */
class Semaphore {
  readonly #waiting: (() => void)[] = [];
  #permits: number;

  constructor(permits: number) {
    this.#permits = permits;
  }

  async acquire(): Promise<void> {
    if (--this.#permits < 0) await new Promise<void>((wake) => this.#waiting.push(wake));
  }

  release(): void {
    this.#permits++;
    this.#waiting.shift()?.();
  }

  async run<T>(step: () => Promise<T>, signal?: AbortSignal): Promise<T> {
    await this.acquire();
    try {
      signal?.throwIfAborted();
      return await step();
    } finally {
      this.release();
    }
  }
}

/**
 * A call to a network volume can hang, and cannot be aborted. It then blocks one of the four threads that Node.js has for
 * all files, also for the WAL. So each file call needs a permit of `threads`, and no call begins while one that has timed
 * out goes on.
 *
 * Each call fails while the volume is not mounted. The directory below the mount point would look like an empty target.
 */
export function fileTarget(root: string, tables?: MountTables): BackupTarget {
  const target = unguarded(root);
  const calls = new Set<{ readonly signal: AbortSignal }>();
  const begin = (signal: AbortSignal): (() => void) => {
    if ([...calls].some((call) => StoreError.is(call.signal.reason, "UNAVAILABLE"))) {
      throw new Error(`an earlier call to ${root} still hangs`);
    }
    const call = { signal };
    calls.add(call);
    return () => calls.delete(call);
  };
  const guarded = async <T>(signal: AbortSignal, work: () => Promise<T>): Promise<T> => {
    const end = begin(signal);
    return work().finally(end);
  };
  const ifMounted = async <T>(work: () => Promise<T>): Promise<T> => {
    const why = await whyNotMounted(root, tables);
    if (why !== undefined) throw new Error(why);
    return work();
  };
  const threads = new Semaphore(THREADS);
  /** Short calls run one at a time. Otherwise the overlapping calls of a target probe would take both threads. */
  const shortCalls = new Semaphore(1);
  const inTurn = <T>(signal: AbortSignal, step: () => Promise<T>): Promise<T> =>
    shortCalls.run(() => threads.run(step, signal));
  /** The reads of each directory queue up apart. So a poll does not wait behind all the reads of a chain. */
  const readQueues = new Map<string, Semaphore>();
  const inReadTurn = <T>(path: string, step: () => Promise<T>, signal?: AbortSignal): Promise<T> => {
    const queue = readQueues.get(dirname(path)) ?? new Semaphore(THREADS);
    readQueues.set(dirname(path), queue);
    return queue.run(() => threads.run(step, signal));
  };
  const serialized = <T>(signal: AbortSignal, work: () => Promise<T>): Promise<T> =>
    guarded(signal, () => inTurn(signal, () => ifMounted(work)));
  /** Only `opendir` shows progress. But it calls `lstatSync` for each name whose type a volume omits, as NFS may. */
  const fastPrefixes = new Set<string>();
  const list: BackupTarget["list"] = async (prefix, signal, onProgress = () => {}) => {
    const [path, startedAt] = [join(root, prefix), performance.now()];
    const turn: InTurn = (step) => inTurn(signal, step);
    let names: readonly string[] | undefined;
    const readAll = () => turn(() => ifMounted(() => ifExists(root, path, () => readdir(path))));
    if (fastPrefixes.delete(prefix)) names = await readAll();
    else {
      const dir = await turn(() => ifMounted(() => ifExists(root, path, opendir)));
      const pages = dir && readPages(dir, turn, onProgress).finally(() => threads.run(() => dir.close()));
      // That `lstatSync` fails if a file is deleted meanwhile.
      names = pages && ((await pages.catch(unless("ENOENT"))) ?? (await readAll()));
    }
    if (names !== undefined && performance.now() - startedAt < FAST_LISTING_MS) fastPrefixes.add(prefix);
    return (names ?? []).filter((name) => !name.endsWith(".part")).map((name) => prefix + name);
  };
  /** A stream would read ahead, and close its file, without a permit. */
  async function* read(path: string, signal: AbortSignal): AsyncGenerator<Uint8Array> {
    const end = begin(signal);
    let file: FileHandle | undefined;
    try {
      file = await inReadTurn(path, () => open(path, "r"), signal);
      const readChunk = () => file!.read(Buffer.allocUnsafe(READ_BYTES), 0, READ_BYTES, null);
      for (;;) {
        const { buffer, bytesRead } = await inReadTurn(path, readChunk, signal);
        if (bytesRead === 0) return;
        yield new Uint8Array(buffer.buffer, buffer.byteOffset, bytesRead);
      }
    } finally {
      await inReadTurn(path, async () => file?.close()).finally(end);
    }
  }
  const get: BackupTarget["get"] = async (name, signal) => {
    const path = join(root, name);
    const found = await inReadTurn(path, () => ifMounted(() => ifExists(root, path, () => stat(path))), signal);
    return found && read(path, signal);
  };
  const put: BackupTarget["put"] = (name, chunks, signal) =>
    threads.run(() => ifMounted(() => target.put(name, releasingBetween(chunks, threads), signal)), signal);
  return {
    put: (name, chunks, signal) => guarded(signal, () => put(name, chunks, signal)),
    create: (name, bytes, signal) => serialized(signal, () => target.create(name, bytes, signal)),
    get: (name, signal) => guarded(signal, () => get(name, signal)),
    list: (prefix, signal, onProgress) => guarded(signal, () => list(prefix, signal, onProgress)),
    delete: (name, signal) => serialized(signal, () => target.delete(name, signal)),
  };
}

/** An upload holds a permit. It gives that back while it waits for its next chunk, so that other calls can run. */
async function* releasingBetween(chunks: AsyncIterable<Uint8Array>, threads: Semaphore): AsyncGenerator<Uint8Array> {
  threads.release();
  try {
    for await (const chunk of chunks) {
      await threads.acquire();
      try {
        yield chunk;
      } finally {
        threads.release();
      }
    }
  } finally {
    await threads.acquire();
  }
}

/**
 * Undefined if the path is missing. An NFS client remembers a missing name for up to a minute, unless the name's directory
 * is opened. So after a miss, this opens the nearest ancestor that exists, and tries again.
 */
async function ifExists<T>(root: string, path: string, use: (path: string) => Promise<T>): Promise<T | undefined> {
  const found = await use(path).catch(unless("ENOENT"));
  const parent = dirname(path);
  if (found !== undefined || parent === path) return found;
  const dir = await ifExists(root, parent, opendir).catch((error: NodeJS.ErrnoException): undefined => {
    const isAboveRoot = resolve(parent).length < resolve(root).length;
    if (!isAboveRoot || !UNREADABLE.has(error.code)) throw error;
  });
  await dir?.close();
  return use(path).catch(unless("ENOENT"));
}

async function readPages(dir: Dir, turn: InTurn, onProgress: () => void): Promise<readonly string[]> {
  const names: string[] = [];
  const readPage = async (): Promise<boolean> => {
    for (let count = 0; count < PAGE_NAMES; count++) {
      const entry = await dir.read();
      if (entry === null) return false;
      names.push(entry.name);
    }
    return true;
  };
  while (await turn(readPage)) onProgress();
  return names;
}

function unguarded(root: string): Omit<BackupTarget, "get" | "list"> {
  const write = async (path: string, chunks: AsyncIterable<Uint8Array>): Promise<void> => {
    const dir = dirname(path);
    if ((await mkdir(dir, { recursive: true, mode: 0o700 })) !== undefined) await syncDirectory(dirname(dir));
    await removeAbandoned(dir);
    await writeFileAtomically(path, chunks, async () => {});
  };
  return {
    put: (name, chunks) => write(join(root, name), chunks),
    async create(name, bytes) {
      const path = join(root, name);
      const part = `${path}.${randomUUID()}.part`;
      await write(part, chunksOf(bytes));
      const isCreated = await linkIfAbsent(root, part, path).finally(() => rm(part, { force: true }));
      await syncDirectory(dirname(path));
      return isCreated;
    },
    async delete(name) {
      await ifExists(root, join(root, name), (path) => rm(path).then(() => true));
    },
  };
}

/**
 * Returns false if `path` exists. Unlike a rename, a link never replaces a file, also on NFS. Never fall back to `O_EXCL`: on
 * a mounted bucket, two callers can both win with it.
 */
async function linkIfAbsent(root: string, file: string, path: string): Promise<boolean> {
  try {
    await link(file, path);
    return true;
  } catch (cause) {
    const { code } = cause as NodeJS.ErrnoException;
    if (code === "EEXIST") return false;
    if (!NO_LINKS.has(code)) throw cause;
    // sshfs reports a name that exists as EPERM.
    if ((await ifExists(root, path, (name) => stat(name))) !== undefined) return false;
    // Without the names of the files. They differ each time, so each retry would be logged.
    const message = `${root} may lack hard links, as a mounted bucket does (link: ${code}). For a bucket, use an s3:, gs: or az: URL`;
    throw new Error(message, { cause });
  }
}

/** This machine's clock may be ahead of the volume's. So a file's age counts up to the last change of its directory. */
async function removeAbandoned(dir: string): Promise<void> {
  for (const name of (await readdir(dir)).filter((each) => each.endsWith(".part"))) {
    const changedAt = (await stat(dir)).mtimeMs;
    const file = await stat(join(dir, name)).catch(unless("ENOENT"));
    if (file !== undefined && changedAt - file.mtimeMs > ABANDONED_MS) await rm(join(dir, name), { force: true });
  }
}

async function* chunksOf(bytes: Uint8Array): AsyncGenerator<Uint8Array, void, undefined> {
  yield bytes;
}
