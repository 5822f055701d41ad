/** A backup target for the simulator. */
import { BACKUPS } from "../backup/names.ts";
import type { BackupTarget } from "../platform/backup-target.ts";
import { type Clock, sleep } from "../platform/clock.ts";

export class MemoryTarget {
  /** The chunks of each object. */
  readonly objects: Map<string, readonly Uint8Array[]> = new Map();
  /**
   * "down": calls fail. "lossy": they take effect, and then fail. "full": writes fail. "careless": `create` overwrites.
   * "racy": `create` checks first, and writes later.
   */
  fault: "down" | "hanging" | "lossy" | "full" | "careless" | "racy" | undefined;
  /** The time that a request takes, and its response too. */
  latencyMs = 5;
  /** A listing of the backups begins with this many empty pages, as in a bucket with many delete markers. */
  emptyPages = 0;

  /** The target for a process with this clock. A killed process gets no responses. `isCutOff` makes its calls fail. */
  through(clock: Clock, isCutOff: () => boolean = () => false): BackupTarget {
    const { objects } = this;
    const call = async <T>(effect: () => T): Promise<T> => {
      await sleep(clock, this.latencyMs);
      const { fault } = this;
      if (fault === "hanging") await new Promise(() => {});
      if (fault === "down" || isCutOff()) throw new Error("connection refused");
      const result = effect();
      await sleep(clock, this.latencyMs);
      if (fault === "lossy") throw new Error("connection reset");
      return result;
    };
    const store = (name: string, chunks: readonly Uint8Array[]): void => {
      if (this.fault === "full") throw Object.assign(new Error("no space left"), { code: "ENOSPC" });
      objects.set(name, chunks);
    };
    async function* streamOf(chunks: readonly Uint8Array[]): AsyncGenerator<Uint8Array, void, undefined> {
      for (const chunk of chunks) yield await call(() => chunk);
    }
    return {
      async put(name, source) {
        const chunks: Uint8Array[] = [];
        for await (const chunk of source) chunks.push(chunk.slice());
        await call(() => store(name, chunks));
      },
      create: (name, bytes) => {
        const wasAbsent = !objects.has(name);
        return call(() => {
          const creates = this.fault === "careless" || (this.fault === "racy" ? wasAbsent : !objects.has(name));
          if (creates) store(name, [bytes]);
          return creates;
        });
      },
      get: (name) => call(() => (objects.has(name) ? streamOf(objects.get(name)!) : undefined)),
      list: async (prefix, signal, onProgress) => {
        for (let page = 0; prefix === BACKUPS && page < this.emptyPages; page++) {
          await call(() => signal.throwIfAborted());
          onProgress?.();
        }
        return call(() => [...objects.keys()].filter((name) => name.startsWith(prefix)));
      },
      delete: (name) => call(() => void objects.delete(name)),
    };
  }
}
