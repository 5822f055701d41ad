/** A service whose jobs have groups, priorities, delays, repeated ids and timeouts, come in bulk, and are removed. The queue is "q". */
import { expect } from "vitest";
import {
  type Client,
  compare,
  type FailingJob,
  type Job,
  JobError,
  type Op,
  op,
  Queue,
  StoreError,
} from "../../src/index.ts";
import { sleep } from "../../src/platform/clock.ts";
import { checkGroupHistory, historyOf } from "./job-history.ts";
import { drain, PATIENT, TTL } from "./job-service.ts";
import { failedOf, oldAdd } from "./queues.ts";

const TIMEOUT_MS = 500;
/** "a" is a prefix of "a/1". */
const GROUPS = ["a", "a/1", "b", undefined];
const KINDS = ["commits", "commits", "commits", "throws", "postpones", "fails", "times out", "adds itself"] as const;
/** The ids that are added again and again. Release 0.3.0 adds the one with a group. */
const REPEATED = [
  { id: "repeated in a group", group: "a" },
  { id: "repeated and kept", group: undefined },
  ...[1, 2].map((n) => ({ id: `repeated ${n}`, group: undefined })),
];
const PRIORITIES = ["high", "normal", "normal", "low"] as const;
const DELAYS_MS = [0, 0, 300, 1_500];

/** The data of a job, and the value of `adds/<number>` and of `commits/<run>`. */
interface Add {
  /** Each add has its own. */
  readonly number: number;
  readonly id: string;
  readonly group: string | undefined;
  readonly kind: (typeof KINDS)[number];
  /** Its data must not start before this time. */
  readonly dueAt?: number | undefined;
}

const pickerOf =
  ({ host }: Client) =>
  <T>(items: readonly T[]): T =>
    items[Math.floor(host.random.next() * items.length)]!;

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
  /** The calls of `remove`. Each may have removed the add that it has seen, and no later one. */
  readonly #removals = new Set<Add>();
  /** The ids whose delay a `retry` may have ended. */
  readonly #hurried = new Set<string>();
  /** The adds of `addMany` that it has acknowledged, in their order, and those that it has called certainly not added. */
  readonly #bulk = { added: [] as Add[], rejected: new Set<number>() };
  readonly #problems: string[] = [];
  #runs = 0;

  #require(holds: boolean, problem: string): void {
    if (!holds) this.#problems.push(problem);
  }

  /** Starts a replica, which takes `requests` requests. Returns a function that stops it, as a deploy does. */
  start(client: Client, requests: number): () => Promise<void> {
    const [queue, stop] = [new Queue<Add>(client, "q"), new AbortController()];
    Object.assign(client.host, { warn() {} });
    const onFailed = ({ data }: FailingJob) => [op.put(`hooks/${++this.#runs}`, JSON.stringify(data))];
    const options = { concurrency: 3, backoffMs: 50, timeoutMs: TIMEOUT_MS, ttl: TTL, onFailed };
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
  #addOps(client: Client, queue: Queue<Add>, job: Pick<Add, "group" | "kind"> & { readonly id?: string }): Op[] {
    const [{ id, group, kind }, anyOf] = [job, pickerOf(client)];
    const [delayMs, keepDueTime] = [group === undefined ? anyOf(DELAYS_MS) : 0, id === "repeated and kept"];
    const dueAt = delayMs === 0 || keepDueTime ? undefined : client.host.clock.wallNow() + delayMs;
    const data: Add = { number: this.#adds.length, id: id ?? "", group, kind, dueAt };
    const adding =
      id !== undefined && group !== undefined
        ? { ...oldAdd(client, data, { id, group }), id }
        : queue.op.add(data, { id, group, delayMs, keepDueTime, priority: anyOf(PRIORITIES) });
    const add = { ...data, id: adding.id };
    this.#adds.push(add);
    return [op.put(`adds/${add.number}`, JSON.stringify(add)), adding];
  }

  /** Takes two transactions, because it adds an id twice. That id and the group are used only by this call. */
  async #addMany(queue: Queue<Add>, kind: Add["kind"]): Promise<void> {
    const name = `bulk ${this.#adds.length}`;
    const jobs = [{ group: name }, { id: name }, { id: name }, { group: name }].map(({ id, group }) => {
      const data: Add = { number: this.#adds.length, id: id ?? "", group, kind };
      this.#adds.push(data);
      return { data, id, group };
    });
    const { added, uncertain } = await queue.addMany(jobs).then(
      () => ({ added: jobs.length, uncertain: 0 }),
      ({ details }) => details,
    );
    // An uncertain add of the id may have replaced the first one.
    const certain = uncertain > 0 ? jobs.slice(0, added).filter(({ id }) => id === undefined) : jobs.slice(0, added);
    this.#bulk.added.push(...certain.map(({ data }) => data));
    for (const { data } of jobs.slice(added + uncertain)) this.#bulk.rejected.add(data.number);
  }

  async #serve(client: Client, queue: Queue<Add>, requests: number, stopped: AbortSignal): Promise<void> {
    const { clock, random } = client.host;
    const anyOf = pickerOf(client);
    for (let i = 0; i < requests && !stopped.aborted; i++) {
      const [isNew, group] = [compare.version(`adds/${this.#adds.length}`, "=", 0), anyOf(GROUPS)];
      const jobs = [{ group }, ...anyOf([[], [{ group }]]), ...anyOf([[], [anyOf(REPEATED)]])];
      const ops = jobs.flatMap((job) => this.#addOps(client, queue, { ...job, kind: anyOf(KINDS) }));
      const adding = client
        .txn()
        .if(isNew)
        .then(...ops);
      await adding.commit().catch(() => {});
      if (i % 4 === 0) await this.#addMany(queue, anyOf(KINDS));
      await this.#operate(
        client,
        queue,
        anyOf(this.#adds.filter(({ id }) => id !== "").slice(-8)),
        random.next(),
      ).catch((error: unknown) =>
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
    if (chance > 0.75) {
      this.#hurried.add(add.id);
      await job.retry();
    }
    if (chance > 0.5) return;
    // This stays if the outcome is unknown, or if the process crashes.
    const seen = { ...(job.data as Add), id: job.id };
    this.#removals.add(seen);
    if (await job.remove()) this.#removed.add(seen.number);
    else this.#removals.delete(seen);
  }

  async #run(client: Client, queue: Queue<Add>, job: Job<Add>): Promise<void> {
    const [{ id, data, group }, { clock, random }] = [job, client.host];
    const addedId = this.#adds[data.number]!.id;
    this.#require([id, ""].includes(addedId) && group === data.group, `${id} of ${group} has the data of ${addedId}`);
    const earlyMs = (data.dueAt ?? 0) - clock.wallNow();
    this.#require(earlyMs <= 0 || this.#hurried.has(id), `${id} has started ${earlyMs} ms early`);
    this.#require(!this.#bulk.rejected.has(data.number), `${id} runs, although addMany has rejected it`);
    const kind = this.#started.has(data.number) && data.kind !== "fails" ? "commits" : data.kind;
    this.#started.add(data.number);
    // In two steps, because a real timer that is late lets one pass that is on time. The timeout would then not have fired yet.
    for (const ms of kind === "times out" ? [TIMEOUT_MS, TIMEOUT_MS / 2] : [100 * random.next()])
      await sleep(clock, ms);
    if (kind === "throws") throw new Error("once");
    if (kind === "postpones") throw new JobError("later", { retryAfterMs: 200 });
    if (kind === "fails") throw new JobError("never", { retry: false });
    const again =
      kind === "adds itself" && isRepeated(data) ? this.#addOps(client, queue, { id, group, kind: "commits" }) : [];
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
    const [adds, commits] = [[...(await records("adds/")), ...this.#bulk.added], await records("commits/")];
    const failed = await failedOf(new Queue(operator, "q"));
    expect(this.#problems).toEqual([]);
    const committed = new Set(commits.map(({ number }) => number));
    expect(committed.size, "a job has committed twice").toBe(commits.length);
    expect([...this.#removed.intersection(committed)], "a removed job has committed").toEqual([]);
    for (const { id, data, error } of failed)
      expect((data as Add).kind === "fails" || error.includes("lost its worker"), `${id}: ${error}`).toBe(true);

    const numbersOf = (all: readonly Add[]) => all.map(({ number }) => number).sort();
    const hooked = failed.filter(({ error }) => !error.includes("7 times") && !error.includes("outlasted the stop"));
    expect(numbersOf(await records("hooks/")), "each failure has the writes of one onFailed").toEqual(
      numbersOf(hooked.map(({ data }) => data as Add)),
    );

    const keys = new Set(kvs.map((kv) => kv.keyText()));
    const ended = committed.union(new Set(failed.map(({ data }) => (data as Add).number)));
    const stored = new Set(kvs.filter((kv) => kv.keyText().startsWith("q/data/")).map((kv) => kv.json<Add>().number));
    const isKept = ({ number }: Add): boolean =>
      ended.has(number) || stored.has(number) || this.#removals.values().some((each) => each.number === number);
    const lastAdds = [...new Map(adds.map((add) => [add.id || add.number, add])).values()];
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
