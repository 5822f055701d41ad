/**
 * An add whose id is in the queue overwrites the job's data, and puts `next/<id>`. A claim deletes that key, because its run
 * has the new data. If the job ends without another claim, a worker makes a new job from the key.
 */
import type { ClientCallContext } from "../../call-context.ts";
import { newJobWrites } from "../add/add.ts";
import type { JobKey, NewJob } from "../format.ts";
import { type QueueHost, warnOfUnreadable } from "../host.ts";
import { inParallel } from "../in-parallel.ts";
import { Passes } from "../passes.ts";
import { commitWrite, deleteOf, isAbsent, isUnchanged, onlyIf } from "../writes.ts";

/** Each value has a job's data, so a worker keeps only so many. */
const BATCH_KEYS = 256;

export class RepeatedAdds {
  readonly #host: QueueHost;
  readonly #context: ClientCallContext;
  readonly #passes: Passes;
  /** The ids in `next/` that may be running. */
  readonly #pending = new Set<string>();

  constructor(host: QueueHost, context: ClientCallContext) {
    this.#host = host;
    this.#context = context;
    this.#passes = new Passes(host, context);
  }

  wake(): void {
    this.#passes.wake();
  }

  /** Call this when a run of this worker has ended. */
  noteEnd(id: string): void {
    if (this.#pending.has(id)) this.wake();
  }

  /** `index` returns the place of this worker among all workers. */
  run(index: () => number): Promise<void> {
    return this.#passes.run(index, () => this.#pass());
  }

  async #pass(): Promise<void> {
    const [{ client, format }, { signal }] = [this.#host, this.#context];
    this.#pending.clear();
    let batch: (JobKey & NewJob)[] = [];
    for await (const kv of client.list(format.folder("next"), { signal })) {
      const next = format.nextJobOf(kv);
      if (next === undefined) warnOfUnreadable(this.#host, kv);
      else batch.push(next);
      if (batch.length < BATCH_KEYS) continue;
      if (!(await this.#settle(batch))) return;
      batch = [];
    }
    if (batch.length > 0) await this.#settle(batch);
  }

  /** Returns false after a collision. */
  async #settle(batch: readonly (JobKey & NewJob)[]): Promise<boolean> {
    const [host, { client, format }, call] = [this.#host, this.#host, { signal: this.#context.signal }];
    for (const { id } of batch) this.#pending.add(id);
    // Second, so that a run with older data is either in this list, or has ended.
    const running = new Set<string | undefined>();
    for await (const kv of client.list(format.folder("running"), call)) running.add(format.runningJobOf(kv)?.id);
    let hasCollided = false;
    const settle = async (next: JobKey & NewJob): Promise<void> => {
      this.#pending.delete(next.id);
      // A waiting job has the new data already.
      const addIfGone = onlyIf([isAbsent(format.dataKey(next.id))], newJobWrites(host, next.id, next));
      const write = { compare: [isUnchanged(next)], success: [deleteOf(next.key), addIfGone] };
      if (!(await commitWrite(host, write, call))) hasCollided = true;
    };
    await inParallel(
      batch.filter(({ id }) => !running.has(id)),
      settle,
    );
    if (hasCollided) this.#passes.noteCollision();
    return !hasCollided;
  }
}
