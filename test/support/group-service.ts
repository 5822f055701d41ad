/** A service whose jobs have groups, repeated ids and timeouts, and are removed. The queue is "q". */
import { expect } from "vitest";
import { type Client, compare, type Job, JobError, type Op, op, Queue, StoreError } from "../../src/index.ts";
import { sleep } from "../../src/platform/clock.ts";
import { checkGroupHistory, historyOf } from "./job-history.ts";
import { drain, PATIENT, TTL } from "./job-service.ts";
import { failedOf } from "./queues.ts";

const TIMEOUT_MS = 500;
/** "a" is a prefix of "a/1". */
const GROUPS = ["a", "a/1", "b", undefined];
const KINDS = ["commits", "commits", "commits", "throws", "postpones", "fails", "times out", "adds itself"] as const;
/** The ids that are added again and again, each always to the same group. */
const REPEATED = GROUPS.map((group, i) => ({ id: `repeated${i}`, group }));

/** The data of a job, and the value of `adds/<number>` and of `commits/<run>`. */
interface Add {
  /** Each add has its own. */
  readonly number: number;
  readonly id: string;
  readonly group: string | undefined;
  readonly kind: (typeof KINDS)[number];
}

const isRepeated = ({ id }: Add): boolean => id.startsWith("repeated");

export class GroupService {
  areJobsHanging = false;
  wasFull = false;
  /** The adds that were sent. */
  readonly #adds: Add[] = [];
  /** The adds whose jobs have run. A job misbehaves only in its first run. */
  readonly #started = new Set<number>();
  /** The adds that `remove` has certainly removed. */
  readonly #removed = new Set<number>();
  /** The calls of `remove`. Each may have removed the adds of its id whose numbers are `below`. */
  readonly #removals: { readonly id: string; below: number }[] = [];
  readonly #problems: string[] = [];
  #runs = 0;

  #require(holds: boolean, problem: string): void {
    if (!holds) this.#problems.push(problem);
  }

  /** Starts a replica, which takes `requests` requests. Returns a function that stops it, as a deploy does. */
  start(client: Client, requests: number): () => Promise<void> {
    const [queue, stop] = [new Queue<Add>(client, "q"), new AbortController()];
    Object.assign(client.host, { warn() {} });
    const options = { concurrency: 3, backoffMs: 50, timeoutMs: TIMEOUT_MS, ttl: TTL };
    const ended = queue
      .work((job) => this.#run(client, queue, job), options)
      .catch((error: unknown) => this.#require(stop.signal.aborted, `a worker has thrown ${error}`));
    void this.#serve(client, queue, requests, stop.signal);
    return async () => {
      stop.abort();
      await Promise.all([client.close(), ended]);
    };
  }

  /** The record shows whether and when the add has committed. */
  #addOps(queue: Queue<Add>, { id, group, kind }: Omit<Add, "number" | "id"> & { readonly id?: string }): Op[] {
    const number = this.#adds.length;
    const add: Add = { number, id: id ?? `job${1_000 - number}`, group, kind };
    this.#adds.push(add);
    return [op.put(`adds/${number}`, JSON.stringify(add)), queue.op.add(add, { id: add.id, group })];
  }

  async #serve(client: Client, queue: Queue<Add>, requests: number, stopped: AbortSignal): Promise<void> {
    const { clock, random } = client.host;
    const anyOf = <T>(items: readonly T[]): T => items[Math.floor(random.next() * items.length)]!;
    for (let i = 0; i < requests && !stopped.aborted; i++) {
      const [isNew, group] = [compare.version(`adds/${this.#adds.length}`, "=", 0), anyOf(GROUPS)];
      const jobs = [{ group }, ...anyOf([[], [{ group }]]), ...anyOf([[], [anyOf(REPEATED)]])];
      const ops = jobs.flatMap((job) => this.#addOps(queue, { ...job, kind: anyOf(KINDS) }));
      const adding = client
        .txn()
        .if(isNew)
        .then(...ops);
      await adding.commit().catch(() => {});
      await this.#operate(client, queue, anyOf(this.#adds.slice(-8)), random.next()).catch((error: unknown) =>
        this.#require(StoreError.is(error) && error.status !== "INVALID_ARGUMENT", `a call has thrown ${error}`),
      );
      await sleep(clock, 500 * random.next());
    }
  }

  /** Looks at a job, and may then remove it or run it now. */
  async #operate(client: Client, queue: Queue<Add>, add: Add, chance: number): Promise<void> {
    const createdAt = async () => (await client.get(`q/data/${add.id}`)).kvs[0]?.createRevision;
    const [before, job] = [await createdAt(), await queue.get(add.id)];
    if (job === undefined || job.state === "failed")
      return this.#require(before === undefined || before !== (await createdAt()), `get has missed ${add.id}`);
    this.#require(job.group === add.group, `${add.id} is in the group ${job.group}`);
    // The job may move meanwhile.
    await sleep(client.host.clock, 100 * chance);
    if (chance > 0.5) return void (await job.retry());
    // This stays if the outcome is unknown, or if the process crashes.
    const removal = { id: add.id, below: Infinity };
    this.#removals.push(removal);
    const isRemoved = await job.remove();
    if (isRemoved) this.#removed.add((job.data as Add).number);
    removal.below = isRemoved ? this.#adds.length : 0;
  }

  async #run({ host: { clock, random } }: Client, queue: Queue<Add>, job: Job<Add>): Promise<void> {
    const { id, data, group } = job;
    this.#require(id === data.id && group === data.group, `${id} of ${group} has the data of ${data.id}`);
    const kind = this.#started.has(data.number) && data.kind !== "fails" ? "commits" : data.kind;
    this.#started.add(data.number);
    // In two steps, because a real timer that is late lets one pass that is on time. The timeout would then not have fired yet.
    for (const ms of kind === "times out" ? [TIMEOUT_MS, TIMEOUT_MS / 2] : [100 * random.next()])
      await sleep(clock, ms);
    if (kind === "throws") throw new Error("once");
    if (kind === "postpones") throw new JobError("later", { retryAfterMs: 200 });
    if (kind === "fails") throw new JobError("never", { retry: false });
    const again = kind === "adds itself" && isRepeated(data) ? this.#addOps(queue, { id, group, kind: "commits" }) : [];
    await job.commit([op.put(`commits/${++this.#runs}`, JSON.stringify(data)), ...again]);
    this.#require(kind !== "times out", `${id} has committed after its timeout`);
  }

  drain(operator: Client): Promise<void> {
    return drain(operator, this.#problems, this.wasFull);
  }

  /** No job is lost or commits twice, and the commits of each group are in the order of their adds. */
  async checkJobs(operator: Client): Promise<void> {
    // An add without a response can still arrive now, so all reads are at one revision.
    const { revision, kvs } = await operator.get("q/", { prefix: true, ...PATIENT });
    const records = async (prefix: string): Promise<Add[]> =>
      (await operator.get(prefix, { prefix: true, revision, ...PATIENT })).kvs
        .map((kv) => ({ at: kv.modRevision, add: kv.json<Add>() }))
        .sort((a, b) => a.at - b.at || a.add.number - b.add.number)
        .map(({ add }) => add);
    const [adds, commits] = [await records("adds/"), await records("commits/")];
    const failed = await failedOf(new Queue(operator, "q"));
    expect(this.#problems).toEqual([]);
    const committed = new Set(commits.map(({ number }) => number));
    expect(committed.size, "a job has committed twice").toBe(commits.length);
    expect([...this.#removed.intersection(committed)], "a removed job has committed").toEqual([]);
    for (const { id, data, error } of failed)
      expect((data as Add).kind === "fails" || error.includes("lost its worker"), `${id}: ${error}`).toBe(true);

    const keys = new Set(kvs.map((kv) => kv.keyText()));
    const ended = committed.union(new Set(failed.map(({ data }) => (data as Add).number)));
    const isKept = ({ id, number }: Add): boolean =>
      ended.has(number) ||
      keys.has(`q/data/${id}`) ||
      this.#removals.some((each) => each.id === id && number < each.below);
    const lastAdds = [...new Map(adds.map((add) => [add.id, add])).values()];
    expect(
      lastAdds.filter((add) => !isKept(add)),
      "an add is lost",
    ).toEqual([]);

    // A repeated add keeps the place of an earlier one, so only its id orders it.
    for (const [line, all] of Map.groupBy(adds, (add) => (isRepeated(add) ? add.id : add.group))) {
      const numbers = all.map(({ number }) => number).filter((number) => committed.has(number));
      const order = commits.map(({ number }) => number).filter((number) => numbers.includes(number));
      if (line !== undefined) expect(order, `the order of ${line}`).toEqual(numbers);
    }
    const ofFailed = new Set(failed.map(({ id }) => `q/at/${id}`));
    const left = [...keys].filter((key) => !/^q\/(failed|workers)\//.test(key) && !ofFailed.has(key));
    if (!left.some((key) => key.startsWith("q/data/"))) expect(left, "keys are left").toEqual([]);
  }

  async checkResults(operator: Client, startRevision: number): Promise<void> {
    checkGroupHistory(await historyOf(operator, startRevision));
  }
}
