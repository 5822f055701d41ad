import { StoreError } from "../../../../src/base/errors.ts";
import type { Client } from "../../../../src/client/client.ts";
import type { WatchEvent } from "../../../../src/client/watch.ts";

/** How many operations a workload called, and how they ended. */
export interface WorkloadCounts {
  invoked: number;
  ok: number;
  failed: number;
  unknown: number;
}

/** Clients that work until `stop`. */
export abstract class Workload {
  readonly counts: WorkloadCounts = { invoked: 0, ok: 0, failed: 0, unknown: 0 };
  /** Errors by code. */
  readonly errors: Map<string, number> = new Map();
  /** Errors that are no `StoreError`. Each is a defect. */
  readonly unexpected: unknown[] = [];
  inFlight: number = 0;
  protected isStopping: boolean = false;
  /** One promise for each client. It settles when the client has stopped. */
  protected readonly finished: Promise<void>[] = [];

  abstract start(): void;

  /** Resolves when each client has finished what it was doing. */
  async stop(): Promise<void> {
    this.isStopping = true;
    await Promise.all(this.finished);
  }

  /** Never rejects. `error` is undefined if the call failed with something else than a `StoreError`. */
  async call<T>(call: () => Promise<T>): Promise<{ readonly value: T } | { readonly error: StoreError | undefined }> {
    this.counts.invoked += 1;
    this.inFlight += 1;
    try {
      const value = await call();
      this.counts.ok += 1;
      return { value };
    } catch (error) {
      if (!StoreError.is(error)) {
        this.unexpected.push(error);
        return { error: undefined };
      }
      this.errors.set(error.code, (this.errors.get(error.code) ?? 0) + 1);
      if (error.outcome === "rejected") this.counts.failed += 1;
      else this.counts.unknown += 1;
      return { error };
    } finally {
      this.inFlight -= 1;
    }
  }
}

/** Every change of the keys that begin with `prefix`, from the history of the store. No workload deletes such a key. */
export async function changesOf(client: Client, prefix: string): Promise<readonly WatchEvent[]> {
  const { kvs } = await client.get(prefix, { prefix: true });
  const last = Math.max(0, ...kvs.map(({ modRevision }) => modRevision));
  const changes: WatchEvent[] = [];
  if (last === 0) return changes;
  for await (const { revision, events } of client.watch(prefix, { prefix: true, startRevision: 1 })) {
    changes.push(...events);
    if (revision >= last) break;
  }
  return changes;
}
