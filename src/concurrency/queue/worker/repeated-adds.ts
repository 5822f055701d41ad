/** Each worker deals with the keys in `next/` (add/replace.ts): it moves a waiting job, and adds one again that has ended. */
import type { KeyValue } from "../../../protocol/key-value.ts";
import type { ClientCallContext } from "../../call-context.ts";
import type { QueueHost } from "../host.ts";
import { inParallel } from "../in-parallel.ts";
import { type Located, lacksIndex, locateByHint, searchIndexes, settleWrite } from "../inspect/find.ts";
import { scan, wholeFolder } from "../inspect/spans.ts";
import { Passes, RESCAN_MS } from "../passes.ts";
import { commitWrite } from "../writes.ts";

export class RepeatedAdds {
  readonly #host: QueueHost;
  readonly #context: ClientCallContext;
  readonly #passes: Passes;
  /** The ids for the next pass. */
  readonly #reported = new Set<string>();
  /** The ids in `next/` that may be running. */
  readonly #pending = new Set<string>();
  /** When a pass reads the whole folder again. On etcd, that takes time for each deleted key. */
  #rescanAt = -Infinity;

  constructor(host: QueueHost, context: ClientCallContext) {
    this.#host = host;
    this.#context = context;
    this.#passes = new Passes(host, context);
  }

  /** Call this for each put in `next/`, and without one if the watch may have missed some. */
  notePut(kv?: KeyValue): void {
    if (kv === undefined) this.#rescanAt = -Infinity;
    else this.#reported.add(this.#host.format.idOfNext(kv));
    this.#passes.wake();
  }

  /** Call this when a run of this worker has ended. */
  noteEnd(id: string): void {
    if (!this.#pending.has(id)) return;
    this.#reported.add(id);
    this.#passes.wake();
  }

  /** `index` returns the place of this worker among all workers. */
  run(index: () => number): Promise<void> {
    return this.#passes.run(index, () => this.#pass());
  }

  async #pass(): Promise<void> {
    const [host, { client, format }, call] = [this.#host, this.#host, { signal: this.#context.signal }];
    if (client.host.clock.now() >= this.#rescanAt) await this.#rescan();
    await inParallel([...this.#reported], async (id) => {
      if (this.#passes.hasCollided) return;
      this.#reported.delete(id);
      this.#pending.add(id);
      // Most often, a worker before this one has dealt with the key.
      const { count } = await client.get(format.nextKey(id), { countOnly: true, ...call });
      if (count === 0) return void this.#pending.delete(id);
      const located = await locateByHint(host, id, call);
      // The job is almost certainly running. A search would take longer the more jobs run, so a rescan does that.
      if (!lacksIndex(located)) await this.#settle(located);
    });
  }

  async #rescan(): Promise<void> {
    const [host, call] = [this.#host, { signal: this.#context.signal }];
    this.#rescanAt = host.client.host.clock.now() + RESCAN_MS;
    this.#pending.clear();
    let running: Set<string> | undefined;
    for await (const adds of scan(host, [wholeFolder(host, "next")], call)) {
      if (adds.length === 0) continue;
      for (const { id } of adds) this.#pending.add(id);
      const isRunning = (running ??= await this.#runningIds());
      const [ids, located] = [adds.map(({ id }) => id).filter((id) => !isRunning.has(id)), [] as Located[]];
      await inParallel(ids, async (id) => located.push(await locateByHint(host, id, call, adds[0]!.readAt)));
      await inParallel(await searchIndexes(host, located, call), (each) => this.#settle(each));
      if (!this.#passes.hasCollided) continue;
      this.#rescanAt = -Infinity;
      return;
    }
  }

  async #runningIds(): Promise<Set<string>> {
    const [host, ids] = [this.#host, new Set<string>()];
    for await (const jobs of scan(host, [wholeFolder(host, "running")], { signal: this.#context.signal }))
      for (const { id } of jobs) ids.add(id);
    return ids;
  }

  async #settle(located: Located): Promise<void> {
    const [host, { id, job, next }] = [this.#host, located];
    if (next !== undefined && job?.folder === "running") return;
    this.#pending.delete(id);
    const call = { signal: this.#context.signal };
    if (next === undefined || (await commitWrite(host, settleWrite(host, located, next), call))) return;
    // A claim, an add or another worker has come first. The key may still be there.
    this.#reported.add(id);
    this.#passes.noteCollision();
  }
}
