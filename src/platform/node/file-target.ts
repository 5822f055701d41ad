/** A backup target in a directory, such as a volume that all replicas mount. */
import { randomUUID } from "node:crypto";
import type { Dir } from "node:fs";
import { link, mkdir, opendir, readdir, rm, stat } from "node:fs/promises";
import { dirname, join } from "node:path";
import { StoreError } from "../../base/errors.ts";
import type { BackupTarget } from "../backup-target.ts";
import { readFileChunks, syncDirectory, writeFileAtomically } from "./files.ts";
import { type MountTables, whyNotMounted } from "./mounts.ts";

/** A killed process leaves the file that it was writing. No upload pauses for this long. */
const ABANDONED_MS = 3_600_000;

/** A listing reports its progress after this many names, and lets other calls run. */
const PAGE_NAMES = 32;
/** A directory that was listed within this time needs no pages, because a call may take eight seconds. */
const FAST_LISTING_MS = 2_000;

/** Runs one short step of a call when it is its turn. */
type InTurn = <T>(step: () => Promise<T>) => Promise<T>;

const unless =
  (code: string) =>
  (error: NodeJS.ErrnoException): undefined => {
    if (error.code !== code) throw error;
  };

/**
 * A call to a network volume can hang, and cannot be aborted. It then blocks one of the four threads that Node.js has for
 * all files, also for the WAL. So no call begins while one that has timed out goes on.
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
  let lastCall = Promise.resolve();
  /** Short calls run one at a time. Otherwise each of the overlapping calls of a probe could block a thread. */
  const inTurn = <T>(signal: AbortSignal, step: () => Promise<T>): Promise<T> => {
    const result = lastCall.then(() => signal.throwIfAborted()).then(step);
    lastCall = Promise.allSettled([result]).then(() => {});
    return result;
  };
  const serialized = <T>(signal: AbortSignal, work: () => Promise<T>): Promise<T> =>
    guarded(signal, () => inTurn(signal, () => ifMounted(work)));
  /** Only `opendir` shows progress. But it calls `lstatSync` for each name whose type a volume omits, as NFS may. */
  const fastPrefixes = new Set<string>();
  const list: BackupTarget["list"] = async (prefix, signal, onProgress = () => {}) => {
    const [path, startedAt] = [join(root, prefix), performance.now()];
    const turn: InTurn = (step) => inTurn(signal, step);
    let names: readonly string[] | undefined;
    const readAll = () => turn(() => ifMounted(() => readdir(path).catch(unless("ENOENT"))));
    if (fastPrefixes.delete(prefix)) names = await readAll();
    else {
      const dir = await turn(() => ifMounted(() => opendir(path).catch(unless("ENOENT"))));
      // That `lstatSync` fails if a file is deleted meanwhile.
      names = dir && ((await readPages(dir, turn, onProgress).catch(unless("ENOENT"))) ?? (await readAll()));
    }
    if (names !== undefined && performance.now() - startedAt < FAST_LISTING_MS) fastPrefixes.add(prefix);
    return (names ?? []).filter((name) => !name.endsWith(".part")).map((name) => prefix + name);
  };
  async function* read(signal: AbortSignal, chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    const end = begin(signal);
    try {
      yield* chunks;
    } finally {
      end();
    }
  }
  return {
    put: (name, chunks, signal) => guarded(signal, () => ifMounted(() => target.put(name, chunks, signal))),
    create: (name, bytes, signal) => serialized(signal, () => target.create(name, bytes, signal)),
    get: (name, signal) =>
      serialized(signal, () => target.get(name, signal)).then((found) => found && read(signal, found)),
    list: (prefix, signal, onProgress) => guarded(signal, () => list(prefix, signal, onProgress)),
    delete: (name, signal) => serialized(signal, () => target.delete(name, signal)),
  };
}

/** Closes the directory. */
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
  try {
    while (await turn(readPage)) onProgress();
    return names;
  } finally {
    await dir.close();
  }
}

function unguarded(root: string): Omit<BackupTarget, "list"> {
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
      // Unlike a rename, a link never replaces a file, also on NFS.
      const isCreated = await link(part, path)
        .then(() => true, unless("EEXIST"))
        .finally(() => rm(part, { force: true }));
      await syncDirectory(dirname(path));
      return isCreated === true;
    },
    get: async (name) => (await stat(join(root, name)).catch(unless("ENOENT"))) && readFileChunks(join(root, name)),
    delete: (name) => rm(join(root, name), { force: true }),
  };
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
