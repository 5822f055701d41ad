/** Two stores in lockstep: they get the same requests and must return the same responses. */
import { isDeepStrictEqual } from "node:util";
import { EMPTY } from "../../../src/base/bytes.ts";
import { type LeaseId, leaseId } from "../../../src/base/ids.ts";
import type { LeaseGrantRequest } from "../../../src/protocol/requests.ts";
import type { WatchCreate, WatchId, WatchRequest } from "../../../src/protocol/watch.ts";
import { batching, type Normaliser } from "./normalisers.ts";
import type { CallRequest, Side, Step, StepResponse, Watcher, WatchMessage } from "./response.ts";
import { absolute, mapAnswer, mapRequest, mapStep, mapWatch, NOW, relative } from "./revisions.ts";
import { inTurn, SideStream, sentinel } from "./watching.ts";

/**
 * The stores responded differently, or one did not respond. The message shows the program so far, with the revisions of
 * a new store.
 */
export class Difference extends Error {
  override readonly name = "Difference";
}

const ALL = { key: Uint8Array.of(0), rangeEnd: Uint8Array.of(0) };
/** etcd's limit of operations in a transaction. */
const OPS_MAX = 128;

export interface PairOptions {
  readonly etcd: Side;
  readonly quorate: Side;
  readonly normalisers: readonly Normaliser[];
  /** Called with each response on which both agree. */
  readonly onAnswer: (step: Step, response: StepResponse) => void;
}

interface Both<T> {
  readonly etcd: T;
  readonly quorate: T;
}

/** A watcher of the program's stream. */
interface Watching extends Watcher {
  readonly request: WatchCreate;
  /** It started at a compacted revision, and has received its cancellation. */
  ended: boolean;
}

export class Pair implements AsyncDisposable {
  readonly #options: PairOptions;
  #steps: { readonly step: Step; readonly response: StepResponse }[] = [];
  /** The revision at which the program began, and the current one. Both are absolute. */
  #base = 1;
  #current = 1;
  #compacted = -1;
  readonly #leases = new Set<LeaseId>();
  #streams: Both<SideStream> | undefined;
  readonly #watching = new Map<WatchId, Watching>();
  /** Something may have happened since the last look. */
  #unseen = false;
  #isClearing = false;

  /** Both must be new. */
  constructor(options: PairOptions) {
    this.#options = options;
  }

  /**
   * Makes used stores look new to the next program: empty, with all history compacted. A store that was never compacted
   * still differs, so some programs need a new pair.
   */
  async clear(): Promise<void> {
    this.#endStreams();
    this.#steps = [];
    this.#base = 1;
    this.#isClearing = true;
    for (const id of [...this.#leases]) await this.#call({ kind: "leaseRevoke", id });
    // The put ensures that the following steps always have work to do.
    await this.#call(inTurn([{ kind: "put", key: ALL.key, value: EMPTY }], [{ kind: "deleteRange", ...ALL }]));
    await this.#call({ kind: "compact", revision: NOW, physical: true });
    this.#isClearing = false;
    this.#base = this.#current;
    this.#steps = [];
  }

  /** Throws `Difference` unless both respond alike. */
  async ask(request: CallRequest): Promise<void> {
    // Which undelivered events a compaction takes from a watcher depends on timing.
    if (request.kind === "compact") await this.look();
    this.#unseen = true;
    await this.#call(request);
  }

  /** Grants a lease with a server-chosen id, and revokes it again because the two ids differ. */
  async grantUnnamed(ttl: number): Promise<void> {
    const grant: LeaseGrantRequest = { kind: "leaseGrant", ttl };
    const granted = await this.#both(grant, grant);
    const ids = [granted.etcd, granted.quorate].map((response) =>
      response.kind === "granted" && response.result.kind === "leaseGrant"
        ? leaseId(BigInt(response.result.id))
        : undefined,
    );
    this.#agree(grant, granted.etcd, granted.quorate);
    const [etcd, quorate] = ids;
    if (etcd === undefined || quorate === undefined) return;
    const revoke = { kind: "leaseRevoke", id: quorate } as const;
    const revoked = await this.#both({ kind: "leaseRevoke", id: etcd }, revoke);
    this.#agree(revoke, revoked.etcd, revoked.quorate);
  }

  /** Sends a request on the program's watch stream, and opens the stream if necessary. */
  async watch(request: WatchRequest): Promise<void> {
    if (request.kind === "create") this.#unseen = true;
    else await this.look();
    const sent = mapWatch(request, (revision) => this.#absolute(revision));
    const step: Step = { kind: "watch", request: sent, inStep: this.#isInStep() };
    this.#streams ??= await this.#each(step, async (side) => new SideStream(await side.watch()));
    const { etcd, quorate } = this.#streams;
    const messages = await this.#race(step, etcd.request(sent), quorate.request(sent));
    const response = this.#agree(
      step,
      { kind: "told", messages: messages.etcd },
      { kind: "told", messages: messages.quorate },
    );
    if (response.kind !== "told") return;
    for (const { watchId, created, canceled, revision } of response.messages) {
      if (canceled && !created) this.#watching.delete(watchId);
      if (!created || canceled || sent.kind !== "create") continue;
      const start = sent.startRevision ?? 0;
      const from = start === 0 ? revision + 1 : start;
      this.#watching.set(watchId, { id: watchId, request: sent, from, compacted: this.#compacted, ended: false });
    }
  }

  /**
   * Creates a watcher with a negative start revision, on a separate stream. An older etcd assigns it an id and a newer
   * one does not, so later ids would differ.
   */
  async watchFromBelow(create: WatchCreate & { readonly startRevision: number }): Promise<void> {
    // Before the first compaction the compact revision is -1, and 3.4 accepts a watch from there.
    const startRevision = this.#compacted < 0 ? Math.min(create.startRevision, -2) : create.startRevision;
    const request = { ...create, kind: "create", startRevision } as const;
    const step: Step = { kind: "watch", request, inStep: false };
    const told = await this.#each(step, async (side) => {
      const feed = await side.watch();
      try {
        feed.request(request);
        const messages = [await feed.next()];
        while (!messages.at(-1)!.canceled) messages.push(await feed.next());
        return messages;
      } finally {
        feed.close();
      }
    });
    this.#agree(step, { kind: "told", messages: told.etcd }, { kind: "told", messages: told.quorate });
  }

  /** Compares the watchers' events once each has received all of them. It does not rely on sleeps. */
  async look(): Promise<void> {
    if (!this.#unseen || this.#streams === undefined || this.#watching.size === 0) return;
    const watching = [...this.#watching.values()];
    const living = watching.filter(({ from, compacted }) => from >= compacted);
    if (living.length > 0) await this.#call(sentinel(living.map(({ request }) => request)));
    const at = this.#current;
    this.#unseen = false;
    const step: Step = { kind: "look", watchers: watching.map(watcherOf) };
    const look = async (stream: SideStream): Promise<WatchMessage[]> => {
      const messages: WatchMessage[] = [];
      for (const { id, from, compacted, ended } of watching) {
        let told: WatchMessage[];
        if (from < compacted && !ended) told = await stream.look(id, ({ canceled }) => canceled);
        else if (from < compacted || from > at) told = stream.take(id);
        else told = await stream.look(id, ({ events }) => events.at(-1)?.kv.modRevision === at);
        messages.push(...batching.merge(told));
      }
      return messages;
    };
    const { etcd, quorate } = await this.#race(step, look(this.#streams.etcd), look(this.#streams.quorate));
    for (const each of watching) each.ended = each.from < each.compacted;
    this.#agree(step, { kind: "told", messages: etcd }, { kind: "told", messages: quorate });
  }

  /** Compares all that can still be read: every key at every revision since the program began or compacted, every lease. */
  async compareAll(): Promise<void> {
    await this.look();
    const first = Math.max(this.#compacted, this.#base);
    for (let from = first; from <= this.#current; from += OPS_MAX) {
      const count = Math.min(OPS_MAX, this.#current - from + 1);
      const ranges = Array.from({ length: count }, (_, i) => {
        return { kind: "range", ...ALL, revision: relative(from + i, this.#base) } as const;
      });
      await this.#call({ kind: "txn", compare: [], success: ranges, failure: [] });
    }
    if (this.#leases.size > 0) await this.#call({ kind: "leaseList" });
    for (const id of this.#leases) await this.#call({ kind: "leaseTimeToLive", id, keys: true });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#endStreams();
    await Promise.all([this.#options.etcd[Symbol.asyncDispose](), this.#options.quorate[Symbol.asyncDispose]()]);
  }

  #endStreams(): void {
    this.#streams?.etcd.close();
    this.#streams?.quorate.close();
    this.#streams = undefined;
    this.#watching.clear();
    this.#unseen = false;
  }

  #isInStep(): boolean {
    const watching = [...this.#watching.values()];
    return (
      watching.length > 0 &&
      watching.every(({ from, compacted, request: { startRevision = 0 } }) => {
        return from >= compacted && startRevision <= this.#current;
      })
    );
  }

  #absolute(revision: number): number {
    const at = absolute(revision, this.#base, this.#current);
    // A new store has no event at the program's first revision. A reused one was cleared at that revision.
    return at === this.#base && this.#base > 1 && this.#compacted <= at ? at + 1 : at;
  }

  async #call(request: CallRequest): Promise<void> {
    const sent = mapRequest(request, (revision) => absolute(revision, this.#base, this.#current));
    const { etcd, quorate } = await this.#both(sent, sent);
    const response = this.#agree(sent, etcd, quorate);
    if (response.kind !== "granted") return;
    this.#current = response.revision;
    if (sent.kind === "compact") this.#compacted = sent.revision;
    if (sent.kind === "leaseGrant" && sent.id !== undefined) this.#leases.add(sent.id);
    if (sent.kind === "leaseRevoke") this.#leases.delete(sent.id);
  }

  #both(ofEtcd: CallRequest, ofQuorate: CallRequest): Promise<Both<StepResponse>> {
    return this.#race(ofQuorate, this.#options.etcd.ask(ofEtcd), this.#options.quorate.ask(ofQuorate));
  }

  #each<T>(step: Step, ask: (side: Side) => Promise<T>): Promise<Both<T>> {
    return this.#race(step, ask(this.#options.etcd), ask(this.#options.quorate));
  }

  async #race<T>(step: Step, ofEtcd: Promise<T>, ofQuorate: Promise<T>): Promise<Both<T>> {
    try {
      const [etcd, quorate] = await Promise.all([ofEtcd, ofQuorate]);
      return { etcd, quorate };
    } catch (error) {
      throw new Difference(this.#report(step, `   no response: ${String(error)}`), { cause: error });
    }
  }

  #agree(step: Step, ofEtcd: StepResponse, quorate: StepResponse): StepResponse {
    let etcd = ofEtcd;
    for (const normaliser of this.#options.normalisers) etcd = normaliser.normalise(step, etcd, quorate);
    if (!isDeepStrictEqual(etcd, quorate)) {
      const answers = `   etcd:    ${this.#show(ofEtcd)}\n   quorate: ${this.#show(quorate)}`;
      throw new Difference(this.#report(step, answers));
    }
    this.#steps.push({ step, response: etcd });
    if (!this.#isClearing) this.#options.onAnswer(step, etcd);
    return etcd;
  }

  #report(last: Step, answers: string): string {
    const toBase = (revision: number): number => relative(revision, this.#base);
    const text = (step: Step): string => show(mapStep(step, toBase));
    const before = this.#steps.map(
      ({ step, response: answer }, i) => `${i + 1}. ${text(step)}\n   both:    ${this.#show(answer)}\n`,
    );
    return `${before.join("")}${this.#steps.length + 1}. ${text(last)}\n${answers}`;
  }

  #show(response: StepResponse): string {
    return show(mapAnswer(response, (revision) => relative(revision, this.#base)));
  }
}

/** JSON, with keys and values as byte strings and without what is absent. */
function show(value: object): string {
  return JSON.stringify(value, (_name, part: unknown) => {
    if (part instanceof Uint8Array) return Buffer.from(part).toString("latin1");
    return typeof part === "bigint" ? part.toString() : part;
  });
}

function watcherOf({ id, from, compacted, request }: Watching): Watcher {
  const filtered = request.noPut === true || request.noDelete === true;
  return filtered ? { id, from, compacted, filtered } : { id, from, compacted };
}
