/**
 * Chooses the member for the next call. The client remembers which endpoints failed lately, so that calls do not wait
 * for a dead member. Members report their leader, so the client can switch to the leader.
 */
import { type ErrorCode, messageOf, StoreError } from "../base/errors.ts";
import { type ClusterId, formatId, type MemberId } from "../base/ids.ts";
import type { Clock, Timer } from "../platform/clock.ts";
import type { Random } from "../platform/random.ts";
import { type Channel, CLOSED, type LeaderChange } from "../protocol/channel.ts";
import { isLoginOver } from "../protocol/identity.ts";
import type { ClientChannel } from "../transport/client-channel.ts";
import type { ClientObserver } from "./events.ts";
import { SAME_MAX, Search } from "./redial.ts";
import type { Route } from "./route.ts";

/** Opens a channel to one endpoint. Rejects with `StoreError`. */
export type Dial = (endpoint: string, timeoutMs: number, signal: AbortSignal) => Promise<ClientChannel>;

export interface EndpointsOptions {
  readonly clock: Clock;
  readonly random: Pick<Random, "next">;
  readonly endpoints: readonly string[];
  readonly dial: Dial;
  readonly dialTimeoutMs: number;
  readonly listener?: ClientObserver | undefined;
  /** False: `Endpoints.turnToLeader` does nothing. */
  readonly preferLeader: boolean;
}

/** If an endpoint has not answered after this time, the next one is tried as well. */
const NEXT_AFTER_MS = 150;
/** For this long after a failure, an endpoint is tried only after the others. */
const REMEMBERED_MS = 10_000;
/**
 * Most elections take less time, so a member that has no leader for this long is probably cut off. If no other
 * endpoint works, the client then connects to the same address again, up to `LEADERLESS_TRIES` times, because another
 * member may answer there.
 */
const LEADERLESS_MS = 1_000;
const LEADERLESS_TRIES = 3;
/**
 * If a member cannot log the user in yet, the client asks it again after this time at the earliest. Thousands of calls
 * may wait for the login, and the member is busy.
 */
const LOGIN_PAUSE_MS = 250;
/** A connected client asks this often where the members are. */
const MEMBERS_MS = 60_000;
/** Callers of `status`, `hashKv` and `snapshot` may name other endpoints. The client remembers at most this many. */
const NAMED_MAX = 64;

class Target {
  readonly endpoint: string;
  readonly search: Search;
  channel: ClientChannel | undefined;
  dialing: Promise<ClientChannel> | undefined;
  seeking: Promise<boolean> | undefined;
  /** The member that answered there last. */
  memberId: MemberId | undefined;
  failedAt: number | undefined;
  /** The member's last answer to a login that may succeed later. */
  refusal: { readonly error: unknown; readonly until: number } | undefined;
  /** Runs while the member behind the channel knows no leader. */
  leaderless: Timer | undefined;
  /** Runs while there is a channel. */
  asking: Timer | undefined;

  constructor(endpoint: string, { clock, dial, dialTimeoutMs }: EndpointsOptions, over: AbortSignal) {
    this.endpoint = endpoint;
    this.search = new Search(clock, () => dial(endpoint, dialTimeoutMs, over));
  }
}

export class Endpoints implements Route {
  readonly #o: EndpointsOptions;
  readonly #ring: Target[];
  /** Where the members were when the client last asked. */
  #told: readonly string[] = [];
  readonly #named = new Map<string, Target>();
  /** A random number in [0, 1), so that many clients do not choose the same member, or act at the same time. */
  readonly #chance: number;
  #at: number;
  current: ClientChannel | undefined;
  /** The newest leader that a member has reported. */
  leader: LeaderChange | undefined;
  #connecting: Promise<ClientChannel> | undefined;
  #clusterId: ClusterId | undefined;
  /** Whether the client has had an answer, so that it must stay with its cluster. */
  isUsed: () => boolean = () => false;
  #closed = false;
  /** Aborts all attempts to connect. */
  readonly #over = new AbortController();

  constructor(options: EndpointsOptions) {
    this.#o = options;
    this.#ring = [...new Set(options.endpoints)].map((endpoint) => new Target(endpoint, options, this.#over.signal));
    // Clients with the same list should not all ask the same member.
    this.#chance = options.random.next();
    this.#at = Math.floor(this.#chance * this.#ring.length);
  }

  get size(): number {
    return this.#ring.length;
  }

  turnToLeader(): void {
    const leader = this.leader?.member;
    if (!this.#o.preferLeader || leader === undefined) return;
    if (this.current === undefined || this.current.memberId === leader) return;
    const usable = this.#ring.filter((target) => !this.#failedLately(target));
    const found = usable.find(({ channel }) => channel?.memberId === leader);
    if (found !== undefined) {
      this.current = found.channel;
      this.#at = this.#ring.indexOf(found);
      return;
    }
    // Until the leader is connected, calls go to the current member.
    for (const target of usable) {
      if (target.channel !== undefined || target.dialing !== undefined) continue;
      if (target.memberId !== undefined && target.memberId !== leader) continue;
      this.#dial(target).catch(() => {}); // `#dial` remembers the failure.
    }
  }

  connect(): Promise<ClientChannel> {
    if (this.current !== undefined) return Promise.resolve(this.current);
    if (this.#connecting !== undefined) return this.#connecting;
    const connecting = this.#connectAny()
      .catch((error) => this.#connectElsewhere(error))
      .then(
        ([target, channel]) => {
          this.#connecting = undefined;
          if (this.#closed) throw closedError();
          this.#at = this.#ring.indexOf(target);
          this.current = channel;
          return channel;
        },
        (error) => {
          this.#connecting = undefined;
          throw error;
        },
      );
    this.#connecting = connecting;
    return connecting;
  }

  async connectTo(endpoint: string): Promise<Channel> {
    const known = this.#ring.find((target) => target.endpoint === endpoint) ?? this.#named.get(endpoint);
    if (known !== undefined) return known.channel ?? this.#dial(known);
    for (const [name, old] of this.#named) {
      if (this.#named.size < NAMED_MAX) break;
      if (old.dialing !== undefined) continue;
      const { channel } = old;
      // The client ends this connection itself, so `#gone` must not report a loss.
      old.channel = undefined;
      channel?.retire();
      this.#named.delete(name);
    }
    const target = new Target(endpoint, this.#o, this.#over.signal);
    this.#named.set(endpoint, target);
    return this.#dial(target);
  }

  failed(channel: Channel): void {
    const target = this.#ring.find((each) => each.channel === channel);
    if (target !== undefined) target.failedAt = this.#o.clock.now();
    if (this.current !== channel) return;
    this.current = undefined;
    this.#at = (this.#at + 1) % this.#ring.length;
  }

  async findAnother(): Promise<boolean> {
    return (await Promise.all(this.#ring.map((target) => this.#seek(target, SAME_MAX)))).includes(true);
  }

  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#over.abort();
    this.current = undefined;
    this.leader = undefined;
    for (const target of [...this.#ring, ...this.#named.values()]) {
      target.channel?.close();
      target.channel = undefined;
      target.leaderless?.cancel();
      target.asking?.cancel();
      target.search.stop();
    }
  }

  #heard(change: LeaderChange, target: Target): void {
    const known = this.leader;
    if (known !== undefined && change.term < known.term) return;
    if (known !== undefined && change.term === known.term) {
      // A member that reports no leader may just be cut off from the leader. Believe the report only if it comes from
      // the leader itself, or if the client has only this member.
      if (change.member === undefined && this.size > 1 && target.channel?.memberId !== known.member) return;
    } else if (known?.member !== undefined && change.member !== undefined && change.member !== known.member) {
      // The old leader may hang. Check it now, so that calls to it do not wait for long.
      for (const { channel } of this.#ring) if (channel?.memberId === known.member) channel.suspect();
    }
    this.leader = change;
    const leader = change.member === undefined ? undefined : formatId(change.member);
    if (change.member !== known?.member) this.#o.listener?.tell({ kind: "leader", leader });
  }

  #connectAny(): Promise<[Target, ClientChannel]> {
    const order = this.#order();
    const reasons: unknown[] = [];
    return new Promise((resolve, reject) => {
      let next = 0;
      let underWay = 0;
      let settled = false;
      let slow: Timer | undefined;
      const tryNext = (): void => {
        slow?.cancel();
        const target = order[next++];
        if (target === undefined || settled) return;
        underWay += 1;
        const dialing = target.channel === undefined ? this.#dial(target) : Promise.resolve(target.channel);
        if (next < order.length) slow = this.#o.clock.after(NEXT_AFTER_MS, tryNext);
        dialing.then(
          (channel) => {
            // If a second connection opens, it stays open as a reserve.
            if (settled) return;
            settled = true;
            slow?.cancel();
            resolve([target, channel]);
          },
          (error) => {
            underWay -= 1;
            reasons.push(error);
            if (settled) return;
            const isWrong = isWrongPassword(error);
            if (next < order.length && !isWrong) tryNext();
            else if (underWay === 0 || isWrong) {
              settled = true;
              slow?.cancel();
              reject(isWrong ? error : noneAnswered(reasons));
            }
          },
        );
      };
      tryNext();
    });
  }

  /**
   * No endpoint works. While the client ran, all members may have moved, one after the other. So adds the addresses that
   * the members told last, with the scheme of the given endpoints.
   */
  #connectElsewhere(failure: unknown): Promise<[Target, ClientChannel]> {
    const [scheme = ""] = /^\w+:\/\//.exec(this.#ring[0]!.endpoint) ?? [];
    const known = new Set(this.#ring.map(({ endpoint }) => endpoint));
    const fresh = this.#told.map((url) => url.replace(/^\w+:\/\//, scheme)).filter((endpoint) => !known.has(endpoint));
    if (fresh.length === 0 || isWrongPassword(failure)) return Promise.reject(failure);
    for (const endpoint of fresh) this.#ring.push(new Target(endpoint, this.#o, this.#over.signal));
    return this.#connectAny();
  }

  /** First the endpoints that did not fail lately, in turn. Then the others, the oldest failure first. */
  #order(): readonly Target[] {
    const turn = [...this.#ring.slice(this.#at), ...this.#ring.slice(0, this.#at)];
    return [
      ...turn.filter((target) => !this.#failedLately(target)),
      ...turn.filter((target) => this.#failedLately(target)).sort((a, b) => a.failedAt! - b.failedAt!),
    ];
  }

  #failedLately({ failedAt }: Target): boolean {
    return failedAt !== undefined && failedAt > this.#o.clock.now() - REMEMBERED_MS;
  }

  #dial(target: Target): Promise<ClientChannel> {
    // The client was closed, so a call that keeps trying must end.
    if (this.#closed) return Promise.reject(closedError());
    if (target.dialing !== undefined) return target.dialing;
    const { clock, dial, dialTimeoutMs } = this.#o;
    const { refusal } = target;
    if (refusal !== undefined && clock.now() < refusal.until) return Promise.reject(refusal.error);
    const dialing = dial(target.endpoint, dialTimeoutMs, this.#over.signal).then(
      (channel) => {
        target.dialing = undefined;
        this.#adopt(target, channel);
        return channel;
      },
      (error) => {
        target.dialing = undefined;
        target.failedAt = clock.now();
        if (mustLogInLater(error)) target.refusal = { error, until: target.failedAt + LOGIN_PAUSE_MS };
        throw error;
      },
    );
    target.dialing = dialing;
    return dialing;
  }

  #adopt(target: Target, channel: ClientChannel): void {
    if (this.#closed) {
      channel.close();
      throw closedError();
    }
    this.#check(target, channel);
    target.channel = channel;
    target.failedAt = undefined;
    const member = formatId(channel.memberId);
    this.#o.listener?.tell({ kind: "connected", endpoint: target.endpoint, member });
    if (this.#ring.includes(target)) this.#listen(target, channel);
    void channel.closed.then(() => this.#gone(target, channel));
  }

  /**
   * Looks for another member behind the same address, for example behind a proxy. Until one is found, calls go to the
   * old member.
   */
  #seek(target: Target, tries: number): Promise<boolean> {
    const { channel } = target;
    if (channel === undefined) return Promise.resolve(false);
    target.seeking ??= target.search
      .another(channel, tries)
      .then((found) => {
        if (found === undefined) return false;
        if (target.channel === channel) {
          this.#adopt(target, found);
          if (this.current === channel) this.current = found;
          channel.retire();
        } else {
          // The old connection has ended meanwhile, so the next call connects again.
          found.close();
        }
        return true;
      })
      .finally(() => {
        target.seeking = undefined;
      });
    return target.seeking;
  }

  #listen(target: Target, channel: ClientChannel): void {
    target.memberId = channel.memberId;
    target.asking?.cancel();
    target.asking = this.#o.clock.every(MEMBERS_MS, () => {
      if (this.current === channel) void this.#ask(channel);
    });
    channel.onLeader = (change) => {
      if (target.channel !== channel) return;
      this.#heard(change, target);
      this.#mindLeader(target, channel, change);
    };
    if (channel.leader !== undefined) this.#heard(channel.leader, target);
    this.#mindLeader(target, channel, channel.leader);
  }

  async #ask(channel: ClientChannel): Promise<void> {
    const call = { timeoutMs: this.#o.dialTimeoutMs };
    const answer = await channel.call({ kind: "memberList", linearizable: false }, call).catch(() => undefined);
    if (answer !== undefined) this.#told = answer.result.members.flatMap(({ clientUrls }) => clientUrls);
  }

  /**
   * A member that stays without a leader answers late or never. If no other endpoint works, look for another member
   * behind the same address.
   */
  #mindLeader(target: Target, channel: ClientChannel, change: LeaderChange | undefined): void {
    target.leaderless?.cancel();
    if (change?.member !== undefined) return;
    target.leaderless = this.#o.clock.after(LEADERLESS_MS * (1 + this.#chance), () => {
      if (target.channel !== channel) return;
      const isLast = this.#ring.every((each) => each === target || this.#failedLately(each));
      // This rejects if the new connection leads to another cluster. Then the old connection stays in use.
      if (isLast) this.#seek(target, LEADERLESS_TRIES).catch(() => {});
      this.#mindLeader(target, channel, undefined);
    });
  }

  /**
   * A wrong address must not cause writes in another cluster. So the client only accepts members of the first cluster
   * that it has reached. But if that cluster has failed before it gave any answer, the client may change to another one:
   * the first member may have been left behind when its cluster was restored.
   */
  #check(target: Target, channel: ClientChannel): void {
    const { clusterId } = channel;
    if (this.#ring.includes(target)) {
      this.#clusterId ??= clusterId;
      const isServed = this.#ring.some((each) => each.channel !== undefined && each.failedAt === undefined);
      if (clusterId !== this.#clusterId && !isServed && !this.isUsed()) this.#changeTo(clusterId);
    }
    if (this.#clusterId === undefined || clusterId === this.#clusterId) return;
    channel.close();
    target.failedAt = this.#o.clock.now();
    throw new StoreError("CLUSTER_MISMATCH", {
      message: `etcdserver: cluster ID mismatch (${target.endpoint} is in another cluster than before. If this cluster was restored, open a new client)`,
      details: { expected: this.#clusterId, found: clusterId },
    });
  }

  #changeTo(clusterId: ClusterId): void {
    this.#clusterId = clusterId;
    // The terms of two clusters cannot be compared.
    this.leader = undefined;
    for (const target of this.#ring) {
      const { channel } = target;
      target.channel = undefined;
      target.leaderless?.cancel();
      target.asking?.cancel();
      channel?.retire();
    }
  }

  #gone(target: Target, channel: ClientChannel): void {
    if (target.channel !== channel) return;
    this.#o.listener?.tell({ kind: "disconnected", endpoint: target.endpoint });
    target.leaderless?.cancel();
    target.asking?.cancel();
    this.failed(channel);
    target.channel = undefined;
    target.failedAt = this.#o.clock.now();
  }
}

/** The client got no connection, or lost it. */
const UNREACHED: ReadonlySet<ErrorCode> = new Set(["UNAVAILABLE", "CONNECTION_LOST", "TOO_MANY_CONNECTIONS"]);
/** With these errors a member answers a login that may succeed later. For example, many other users log in now. */
const NO_LOGIN_YET: ReadonlySet<ErrorCode> = new Set([
  ...(["TOO_MANY_REQUESTS", "TIMEOUT", "NO_LEADER", "LEADER_CHANGED", "STOPPED"] as const),
]);

/** A member was reached, but it cannot log the user in yet. */
export function mustLogInLater(error: unknown): boolean {
  return StoreError.is(error) && NO_LOGIN_YET.has(error.code);
}

/** Whether a later attempt may connect. False, for example, if the member has another protocol version. */
export function mayReconnect(error: unknown): boolean {
  return !StoreError.is(error) || UNREACHED.has(error.code) || mustLogInLater(error);
}

/** All members would give the same answer. A token is different: another member may accept it. */
function isWrongPassword(error: unknown): boolean {
  return StoreError.is(error, "UNAUTHENTICATED") && !isLoginOver(error.message);
}

/**
 * Joins the errors of all endpoints into one. The result is temporary if one of them is, unless most of the endpoints
 * now belong to another cluster.
 */
function noneAnswered(reasons: readonly unknown[]): unknown {
  if (reasons.length === 1 || !reasons.some(mayReconnect)) return reasons.at(-1);
  // A member that has answered the login says more than members that cannot be reached.
  const answer = reasons.find(mustLogInLater);
  if (answer !== undefined) return answer;
  // The others may never come back, for example if the cluster now has fewer members.
  const foreign = reasons.filter((reason) => StoreError.is(reason, "CLUSTER_MISMATCH"));
  if (foreign.length * 2 > reasons.length) return foreign[0];
  const texts = reasons.map((reason) => textOf(reason));
  // `TOO_MANY_CONNECTIONS` says more than `UNAVAILABLE`.
  const full = reasons.find((reason) => StoreError.is(reason, "TOO_MANY_CONNECTIONS"));
  return new StoreError(full === undefined ? "UNAVAILABLE" : "TOO_MANY_CONNECTIONS", {
    message: `quorate: ${[...new Set(texts)].join("; ")}`,
    cause: full ?? reasons[0],
  });
}

/** The text of an error without `quorate: `, for use within another message. */
export function textOf(error: unknown): string {
  return messageOf(error).replace(/^quorate: /, "");
}

export function closedError(): StoreError {
  return new StoreError("CANCELLED", { message: CLOSED });
}
