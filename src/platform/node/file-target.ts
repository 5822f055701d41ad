/** A backup target in a directory, such as a volume that all replicas mount. */
import { randomUUID } from "node:crypto";
import { link, mkdir, readdir, rm, stat } from "node:fs/promises";
import { dirname, join } from "node:path";
import { StoreError } from "../../base/errors.ts";
import type { BackupTarget } from "../backup-target.ts";
import { readFileChunks, syncDirectory, writeFileAtomically } from "./files.ts";
import { type MountTables, whyNotMounted } from "./mounts.ts";

/** A killed process leaves the file that it was writing. No upload pauses for this long. */
const ABANDONED_MS = 3_600_000;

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
  const serialized = <T>(signal: AbortSignal, work: () => Promise<T>): Promise<T> =>
    guarded(signal, () => {
      const result = lastCall.then(() => signal.throwIfAborted()).then(() => ifMounted(work));
      lastCall = Promise.allSettled([result]).then(() => {});
      return result;
    });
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
    list: (prefix, signal) => serialized(signal, () => target.list(prefix, signal)),
    delete: (name, signal) => serialized(signal, () => target.delete(name, signal)),
  };
}

function unguarded(root: string): BackupTarget {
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
    async list(prefix) {
      const names = (await readdir(join(root, prefix)).catch(unless("ENOENT"))) ?? [];
      return names.filter((name) => !name.endsWith(".part")).map((name) => prefix + name);
    },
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
