/**
 * Endpoint selection and failover: chooses the member for the next call. The client remembers which endpoints failed
 * recently, so that calls do not wait for a dead member. Members report their leader, so the client can switch to it.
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
  /** If false, `Endpoints.turnToLeader` does nothing. */
  readonly preferLeader: boolean;
}

/** If an endpoint has not responded after this time, the next one is dialed in parallel. */
const NEXT_AFTER_MS = 150;
/** For this long after a failure, an endpoint is tried only after the others. */
const REMEMBERED_MS = 10_000;
/**
 * Most elections take less time, so a member without a leader for this long is probably partitioned. If no other
 * endpoint works, the client then redials the same address, up to `LEADERLESS_TRIES` times, because another member may
 * be behind it.
 */
const LEADERLESS_MS = 1_000;
const LEADERLESS_TRIES = 3;
/**
 * The minimum delay before redialing a member that cannot authenticate the user yet. Thousands of calls may be waiting
 * for authentication, and the member is busy.
 */
const LOGIN_PAUSE_MS = 250;
/** How often a connected client refreshes the addresses of the members. */
const MEMBERS_MS = 60_000;
/** Callers of `status`, `hashKv` and `snapshot` may name other endpoints. The client caches at most this many. */
const NAMED_MAX = 64;

class Target {
  readonly endpoint: string;
  readonly search: Search;
  channel: ClientChannel | undefined;
  dialing: Promise<ClientChannel> | undefined;
  seeking: Promise<boolean> | undefined;
  /** The member that last responded at this endpoint. */
  memberId: MemberId | undefined;
  failedAt: number | undefined;
  /** The member's last retryable authentication error. */
  refusal: { readonly error: unknown; readonly until: number } | undefined;
  /** Runs while the member behind the channel knows no leader. */
  leaderless: Timer | undefined;
  /** Refreshes the addresses of the members while there is a channel. */
  asking: Timer | undefined;

  constructor(endpoint: string, { clock, dial, dialTimeoutMs }: EndpointsOptions, over: AbortSignal) {
    this.endpoint = endpoint;
    this.search = new Search(clock, () => dial(endpoint, dialTimeoutMs, over));
  }
}

export class Endpoints implements Route {
  readonly #o: EndpointsOptions;
  readonly #ring: Target[];
  /** The client URLs of the members, as of the last refresh. */
  #told: readonly string[] = [];
  readonly #named = new Map<string, Target>();
  /** Jitter in [0, 1), so that many clients do not choose the same member, or act at the same time. */
  readonly #chance: number;
  #at: number;
  current: ClientChannel | undefined;
  /** The latest leader that a member has reported. */
  leader: LeaderChange | undefined;
  #connecting: Promise<ClientChannel> | undefined;
  #clusterId: ClusterId | undefined;
  /** Whether the client has received a response, and so must stay with its cluster. */
  isUsed: () => boolean = () => false;
  #closed = false;
  /** Aborts all connection attempts. */
  readonly #over = new AbortController();

  constructor(options: EndpointsOptions) {
    this.#o = options;
    this.#ring = [...new Set(options.endpoints)].map((endpoint) => new Target(endpoint, options, this.#over.signal));
    // Clients with the same endpoint list should not all pick the same member.
    this.#chance = options.random.next();
    this.#at = Math.floor(this.#chance * this.#ring.length);
  }

  get size(): number {
    return this.#ring.length;
  }

  endpointOf(channel: Channel): string | undefined {
    return this.#ring.find((target) => target.channel === channel)?.endpoint;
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
      this.#dial(target).catch(() => {}); // `#dial` records the failure.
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
      // The client closes this connection itself, so `#gone` must not report it as lost.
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
      // A member that reports no leader may only be partitioned from the leader. Trust the report only if it comes from
      // the leader itself, or if the client has no other member.
      if (change.member === undefined && this.size > 1 && target.channel?.memberId !== known.member) return;
    } else if (known?.member !== undefined && change.member !== undefined && change.member !== known.member) {
      // The old leader may be hung. Probe it now, so that calls to it fail quickly.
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
            // If a second connection opens, it stays open as a standby.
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
   * Called when no endpoint works. All members may have moved, one by one, since the client was opened. So this adds
   * the addresses from the last member list, with the scheme of the configured endpoints.
   */
  #connectElsewhere(failure: unknown): Promise<[Target, ClientChannel]> {
    const [scheme = ""] = /^\w+:\/\//.exec(this.#ring[0]!.endpoint) ?? [];
    const known = new Set(this.#ring.map(({ endpoint }) => endpoint));
    const fresh = this.#told.map((url) => url.replace(/^\w+:\/\//, scheme)).filter((endpoint) => !known.has(endpoint));
    if (fresh.length === 0 || isWrongPassword(failure)) return Promise.reject(failure);
    for (const endpoint of fresh) this.#ring.push(new Target(endpoint, this.#o, this.#over.signal));
    return this.#connectAny();
  }

  /**
   * The dial order: first the endpoints without a recent failure, round-robin. Then the others, oldest failure first.
   */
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
    // The client is closed, so a call that is still retrying must fail.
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
   * Redials to find another member behind the same address, for example behind a proxy. Until one is found, calls go to
   * the old member.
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
          // The old connection closed in the meantime, so the next call reconnects.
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
   * A member that stays without a leader responds late or never. If no other endpoint works, look for another member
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
   * A wrong address must not cause writes to another cluster. So the client accepts only members of the first cluster
   * that it reached. If that cluster fails before its first response, the client may switch to another one: the first
   * member may have been left behind when its cluster was restored.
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

/** The client could not connect, or lost its connection. */
const UNREACHED: ReadonlySet<ErrorCode> = new Set(["UNAVAILABLE", "CONNECTION_LOST", "TOO_MANY_CONNECTIONS"]);
/** The retryable authentication errors. For example, many other users may be authenticating right now. */
const NO_LOGIN_YET: ReadonlySet<ErrorCode> = new Set([
  ...(["TOO_MANY_REQUESTS", "TIMEOUT", "NO_LEADER", "LEADER_CHANGED", "STOPPED"] as const),
]);

/** Whether a member was reached, but cannot authenticate the user yet. */
export function mustLogInLater(error: unknown): boolean {
  return StoreError.is(error) && NO_LOGIN_YET.has(error.code);
}

/** Whether a later connection attempt may succeed. False, for example, if the member has another protocol version. */
export function mayReconnect(error: unknown): boolean {
  return !StoreError.is(error) || UNREACHED.has(error.code) || mustLogInLater(error);
}

/** All members would reject the same password. A token is different: another member may accept it. */
function isWrongPassword(error: unknown): boolean {
  return StoreError.is(error, "UNAUTHENTICATED") && !isLoginOver(error.message);
}

/**
 * Combines the errors of all endpoints into one. The result is retryable if any of them is, unless most of the
 * endpoints now belong to another cluster.
 */
function noneAnswered(reasons: readonly unknown[]): unknown {
  if (reasons.length === 1 || !reasons.some(mayReconnect)) return reasons.at(-1);
  // An authentication error from a reachable member is more informative than the errors of unreachable members.
  const answer = reasons.find(mustLogInLater);
  if (answer !== undefined) return answer;
  // The others may never come back, for example if the cluster now has fewer members.
  const foreign = reasons.filter((reason) => StoreError.is(reason, "CLUSTER_MISMATCH"));
  if (foreign.length * 2 > reasons.length) return foreign[0];
  const texts = reasons.map((reason) => textOf(reason));
  // `TOO_MANY_CONNECTIONS` is more informative than `UNAVAILABLE`.
  const full = reasons.find((reason) => StoreError.is(reason, "TOO_MANY_CONNECTIONS"));
  return new StoreError(full === undefined ? "UNAVAILABLE" : "TOO_MANY_CONNECTIONS", {
    message: `quorate: ${[...new Set(texts)].join("; ")}`,
    cause: full ?? reasons[0],
  });
}

/** The message of an error without the prefix `quorate: `, for use inside another message. */
export function textOf(error: unknown): string {
  return messageOf(error).replace(/^quorate: /, "");
}

export function closedError(): StoreError {
  return new StoreError("CANCELLED", { message: CLOSED });
}
