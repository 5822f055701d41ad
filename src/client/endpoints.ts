/**
 * Endpoint selection and failover: chooses the member for the next call. The client remembers which endpoints failed
 * recently, so that calls do not wait for a dead member. Members report their leader, so the client can switch to it.
 */
import { bareMessageOf, type ErrorCode, StoreError } from "../base/errors.ts";
import { type ClusterId, formatId, type MemberId } from "../base/ids.ts";
import type { Clock, Timer } from "../platform/clock.ts";
import type { Random } from "../platform/random.ts";
import { type Channel, CLOSED, type LeaderChange } from "../protocol/channel.ts";
import { mustReauthenticate } from "../protocol/identity.ts";
import { ruleOf } from "../protocol/request-table.ts";
import type { Request } from "../protocol/requests.ts";
import type { ClientChannel } from "../transport/channel/client-channel.ts";
import { usableClientUrls } from "../transport/member-addresses.ts";
import { endpointUrl } from "./addresses.ts";
import type { ClientObserver } from "./events.ts";
import { MAX_SAME_MEMBER_DIALS, Redialer } from "./redial.ts";
import { isOldAuthRevision } from "./retry.ts";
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
  /** Whether requests that need the leader switch to it. */
  readonly preferLeader: boolean;
  /** Default true: if no endpoint works, the client tries the client URLs from the member list. */
  readonly followsClientUrls?: boolean;
}

/** If an endpoint has not responded after this time, the next one is dialed in parallel. */
const DIAL_STAGGER_MS = 150;
/** For this long after a failure, an endpoint is tried only after the others. */
const FAILURE_MEMORY_MS = 10_000;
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
const AUTH_BACKOFF_MS = 250;
/** While a connected member has no leader, an endpoint is not dialed for this long after a failed dial. */
const DIAL_BACKOFF_MS = 500;
/** How often a connected client refreshes the addresses of the members. */
const MEMBER_REFRESH_MS = 60_000;
/** Callers of `status`, `hashKv` and `snapshot` may name other endpoints. The client caches at most this many. */
const NAMED_MAX = 64;

class Target {
  readonly endpoint: string;
  readonly redialer: Redialer;
  channel: ClientChannel | undefined;
  dialing: Promise<ClientChannel> | undefined;
  redialing: Promise<boolean> | undefined;
  /** The member that last responded at this endpoint. */
  memberId: MemberId | undefined;
  failedAt: number | undefined;
  dialFailedAt = -Infinity;
  /** The member's last retryable authentication error. */
  authError: { readonly error: unknown; readonly until: number } | undefined;
  /** Runs while the member behind the channel knows no leader. */
  leaderless: Timer | undefined;
  /** Refreshes the addresses of the members while there is a channel. */
  refreshTimer: Timer | undefined;
  /** `setEndpoints` has removed the endpoint. A connection attempt may still be in flight. */
  isDropped = false;

  constructor(endpoint: string, { clock, dial, dialTimeoutMs }: EndpointsOptions, closing: AbortSignal) {
    this.endpoint = endpoint;
    this.redialer = new Redialer(clock, () => dial(endpoint, dialTimeoutMs, closing));
  }
}

export class Endpoints implements Route {
  readonly #options: EndpointsOptions;
  #ring: Target[];
  /** The client URLs of the members that this client can use, as of the last refresh. */
  #advertisedUrls: readonly string[] = [];
  readonly #named = new Map<string, Target>();
  /** Jitter in [0, 1), so that many clients do not choose the same member, or act at the same time. */
  readonly #jitter: number;
  #at: number;
  current: ClientChannel | undefined;
  /** The latest leader that a member has reported. */
  leader: LeaderChange | undefined;
  #connecting: Promise<ClientChannel> | undefined;
  #clusterId: ClusterId | undefined;
  #recoveryRevision = 0;
  /** Called when the client first reaches its cluster after a recovery. */
  onRecovery: (() => void) | undefined;
  /** Whether the client has received a response, and so must stay with its cluster. */
  isUsed: () => boolean = () => false;
  #closed = false;
  /** Aborts all connection attempts. */
  readonly #closing = new AbortController();

  constructor(options: EndpointsOptions) {
    this.#options = options;
    this.#ring = [...new Set(options.endpoints)].map((endpoint) => new Target(endpoint, options, this.#closing.signal));
    // Clients with the same endpoint list should not all pick the same member.
    this.#jitter = options.random.next();
    this.#at = Math.floor(this.#jitter * this.#ring.length);
  }

  get size(): number {
    return this.#ring.length;
  }

  endpointOf(channel: Channel): string | undefined {
    return this.#ring.find((target) => target.channel === channel)?.endpoint;
  }

  /** Replaces the endpoints with a list that is not empty. Calls fail over from an endpoint that is no longer listed. */
  setEndpoints(endpoints: readonly string[]): void {
    const wanted = new Set(endpoints);
    const next = this.#ring[this.#at];
    for (const target of this.#ring) target.isDropped = !wanted.delete(target.endpoint);
    const dropped = this.#ring.filter(({ isDropped }) => isDropped);
    this.#ring = this.#ring.filter(({ isDropped }) => !isDropped);
    for (const endpoint of wanted) this.#ring.push(new Target(endpoint, this.#options, this.#closing.signal));
    const at = next === undefined ? -1 : this.#ring.indexOf(next);
    this.#at = at === -1 ? Math.floor(this.#jitter * this.#ring.length) : at;
    for (const target of dropped) this.#retire(target);
  }

  channelFor(request: Request): ClientChannel | undefined {
    if (ruleOf(request, "needsLeader")) this.#switchToLeader();
    return this.current;
  }

  #switchToLeader(): void {
    const leader = this.leader?.member;
    if (!this.#options.preferLeader || leader === undefined) return;
    if (this.current === undefined || this.current.memberId === leader) return;
    const usable = this.#ring.filter((target) => !this.#failedRecently(target));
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
      // The client closes this connection itself, so `#onDisconnected` must not report it as lost.
      old.channel = undefined;
      channel?.retire();
      this.#named.delete(name);
    }
    const target = new Target(endpoint, this.#options, this.#closing.signal);
    this.#named.set(endpoint, target);
    return this.#dial(target);
  }

  failed(channel: Channel): void {
    const target = this.#ring.find((each) => each.channel === channel);
    if (target !== undefined) target.failedAt = this.#options.clock.now();
    if (this.current !== channel) return;
    this.current = undefined;
    this.#at = (this.#at + 1) % this.#ring.length;
  }

  async findAnother(): Promise<boolean> {
    return (await Promise.all(this.#ring.map((target) => this.#redial(target, MAX_SAME_MEMBER_DIALS)))).includes(true);
  }

  /** With `lost`, the calls in flight fail with that `CONNECTION_LOST`, also on retired channels. */
  close(lost?: StoreError): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#closing.abort(lost);
    this.current = undefined;
    this.leader = undefined;
    for (const target of [...this.#ring, ...this.#named.values()]) {
      target.channel?.close();
      target.channel = undefined;
      target.leaderless?.cancel();
      target.refreshTimer?.cancel();
      target.redialer.stop();
    }
  }

  #onLeaderChange(change: LeaderChange, target: Target): void {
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
    if (change.member !== known?.member) this.#options.listener?.notify({ kind: "leader", leader });
  }

  #connectAny(): Promise<[Target, ClientChannel]> {
    const order = this.#order().filter((target) => !this.#backsOff(target));
    const reasons: unknown[] = [];
    return new Promise((resolve, reject) => {
      let next = 0;
      let inFlight = 0;
      let settled = false;
      let slow: Timer | undefined;
      const tryNext = (): void => {
        slow?.cancel();
        const target = order[next++];
        if (target === undefined || settled) return;
        inFlight += 1;
        const dialing = target.channel === undefined ? this.#dial(target) : Promise.resolve(target.channel);
        if (next < order.length) slow = this.#options.clock.after(DIAL_STAGGER_MS, tryNext);
        dialing.then(
          (channel) => {
            // If a second connection opens, it stays open as a standby.
            if (settled) return;
            settled = true;
            slow?.cancel();
            resolve([target, channel]);
          },
          (error) => {
            inFlight -= 1;
            reasons.push(error);
            if (settled) return;
            const isWrong = isWrongPassword(error);
            if (next < order.length && !isWrong) tryNext();
            else if (inFlight === 0 || isWrong) {
              settled = true;
              slow?.cancel();
              reject(isWrong ? error : combineDialErrors(reasons));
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
    const fresh = this.#advertisedUrls
      .map((url) => url.replace(/^\w+:\/\//, scheme))
      .filter((endpoint) => !known.has(endpoint));
    if (fresh.length === 0 || isWrongPassword(failure)) return Promise.reject(failure);
    for (const endpoint of fresh) this.#ring.push(new Target(endpoint, this.#options, this.#closing.signal));
    return this.#connectAny();
  }

  /**
   * The dial order: first the endpoints without a recent failure, round-robin. Then the others, oldest failure first.
   */
  #order(): readonly Target[] {
    const turn = [...this.#ring.slice(this.#at), ...this.#ring.slice(0, this.#at)];
    return [
      ...turn.filter((target) => !this.#failedRecently(target)),
      ...turn.filter((target) => this.#failedRecently(target)).sort((a, b) => a.failedAt! - b.failedAt!),
    ];
  }

  /**
   * Without a quorum, each failed call would dial the dead members again. The connected member is never skipped, and serves
   * the calls once the quorum is back.
   */
  #backsOff({ channel, dialFailedAt }: Target): boolean {
    if (channel !== undefined || this.#options.clock.now() >= dialFailedAt + DIAL_BACKOFF_MS) return false;
    return this.#ring.some((each) => each.channel !== undefined && each.channel.leader?.member === undefined);
  }

  #failedRecently({ failedAt }: Target): boolean {
    return failedAt !== undefined && failedAt > this.#options.clock.now() - FAILURE_MEMORY_MS;
  }

  #dial(target: Target): Promise<ClientChannel> {
    // The client is closed, so a call that is still retrying must fail.
    if (this.#closed) return Promise.reject(closedError());
    if (target.dialing !== undefined) return target.dialing;
    const { clock, dial, dialTimeoutMs } = this.#options;
    const { authError } = target;
    if (authError !== undefined && clock.now() < authError.until) return Promise.reject(authError.error);
    const dialing = dial(target.endpoint, dialTimeoutMs, this.#closing.signal).then(
      (channel) => {
        target.dialing = undefined;
        this.#adopt(target, channel);
        return channel;
      },
      (error) => {
        target.dialing = undefined;
        target.failedAt = target.dialFailedAt = clock.now();
        if (isRetryableAuthError(error)) target.authError = { error, until: target.failedAt + AUTH_BACKOFF_MS };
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
    if (target.isDropped) {
      channel.close();
      throw new StoreError("UNAVAILABLE", { message: `quorate: ${target.endpoint} is no longer a voter` });
    }
    this.#checkCluster(target, channel);
    target.channel = channel;
    target.failedAt = undefined;
    const member = formatId(channel.memberId);
    this.#options.listener?.notify({ kind: "connected", endpoint: target.endpoint, member });
    if (this.#ring.includes(target)) this.#listen(target, channel);
    void channel.closed.then(() => this.#onDisconnected(target, channel));
  }

  /**
   * Redials to find another member behind the same address, for example behind a proxy. Until one is found, calls go to
   * the old member.
   */
  #redial(target: Target, tries: number): Promise<boolean> {
    const { channel } = target;
    if (channel === undefined) return Promise.resolve(false);
    target.redialing ??= target.redialer
      .findAnother(channel, tries)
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
        target.redialing = undefined;
      });
    return target.redialing;
  }

  #listen(target: Target, channel: ClientChannel): void {
    target.memberId = channel.memberId;
    target.refreshTimer?.cancel();
    if (this.#options.followsClientUrls !== false) {
      target.refreshTimer = this.#options.clock.every(MEMBER_REFRESH_MS, () => {
        if (this.current === channel) void this.#refreshMembers(target, channel);
      });
    }
    channel.onLeader = (change) => {
      if (target.channel !== channel) return;
      this.#onLeaderChange(change, target);
      this.#monitorLeader(target, channel, change);
    };
    if (channel.leader !== undefined) this.#onLeaderChange(channel.leader, target);
    this.#monitorLeader(target, channel, channel.leader);
  }

  async #refreshMembers({ endpoint }: Target, channel: ClientChannel): Promise<void> {
    const call = { timeoutMs: this.#options.dialTimeoutMs };
    const response = await channel.call({ kind: "memberList", linearizable: false }, call).catch(() => undefined);
    if (response === undefined) return;
    const { members } = response.result;
    const via = members.find(({ id }) => id === channel.memberId);
    const urls = members.flatMap((member) => usableClientUrls(member, via, endpointUrl(endpoint)));
    this.#advertisedUrls = [...new Set(urls)];
  }

  /**
   * A member that stays without a leader responds late or never. If no other endpoint works, look for another member
   * behind the same address.
   */
  #monitorLeader(target: Target, channel: ClientChannel, change: LeaderChange | undefined): void {
    target.leaderless?.cancel();
    target.leaderless = undefined;
    if (change?.member !== undefined) return;
    target.leaderless = this.#options.clock.after(LEADERLESS_MS * (1 + this.#jitter), () => {
      if (target.channel !== channel) return;
      const isLast = this.#ring.every((each) => each === target || this.#failedRecently(each));
      // This rejects if the new connection leads to another cluster. Then the old connection stays in use.
      if (isLast) this.#redial(target, LEADERLESS_TRIES).catch(() => {});
      this.#monitorLeader(target, channel, undefined);
    });
  }

  /**
   * A wrong address must not cause writes to another cluster. So the client accepts only members of the first cluster
   * that it reached. If that cluster fails before its first response, the client may switch to another one: the first
   * member may have been left behind when its cluster was restored.
   *
   * A recovered cluster keeps its id. The client follows it, and never returns to the members that it has replaced.
   */
  #checkCluster(target: Target, channel: ClientChannel): void {
    const { clusterId, recoveryRevision = 0 } = channel;
    let isReplaced = false;
    if (this.#ring.includes(target)) {
      this.#clusterId ??= clusterId;
      const isServed = this.#ring.some((each) => each.channel !== undefined && each.failedAt === undefined);
      if (clusterId !== this.#clusterId && !isServed && !this.isUsed()) this.#switchCluster(channel);
      if (clusterId === this.#clusterId && recoveryRevision > this.#recoveryRevision) {
        this.#switchCluster(channel);
        this.onRecovery?.();
      }
      isReplaced = clusterId === this.#clusterId && recoveryRevision < this.#recoveryRevision;
    }
    if (!isReplaced && (this.#clusterId === undefined || clusterId === this.#clusterId)) return;
    channel.close();
    target.failedAt = this.#options.clock.now();
    if (isReplaced)
      throw new StoreError("UNAVAILABLE", { message: `quorate: a recovery has replaced ${target.endpoint}` });
    throw new StoreError("CLUSTER_MISMATCH", {
      message: `etcdserver: cluster ID mismatch (${target.endpoint} is in another cluster than before. If this cluster was restored, open a new client)`,
      details: { expected: this.#clusterId!, found: clusterId },
    });
  }

  #switchCluster({ clusterId, recoveryRevision = 0 }: ClientChannel): void {
    this.#clusterId = clusterId;
    this.#recoveryRevision = recoveryRevision;
    // The terms of two clusters cannot be compared.
    this.leader = undefined;
    for (const target of this.#ring) this.#retire(target);
  }

  #retire(target: Target): void {
    const { channel } = target;
    if (this.current === channel) this.current = undefined;
    target.channel = undefined;
    target.leaderless?.cancel();
    target.refreshTimer?.cancel();
    channel?.retire();
  }

  #onDisconnected(target: Target, channel: ClientChannel): void {
    if (target.channel !== channel) return;
    this.#options.listener?.notify({ kind: "disconnected", endpoint: target.endpoint });
    target.leaderless?.cancel();
    target.refreshTimer?.cancel();
    this.failed(channel);
    target.channel = undefined;
    target.failedAt = this.#options.clock.now();
  }
}

/** The client could not connect, or lost its connection. */
const CONNECTION_ERRORS: ReadonlySet<ErrorCode> = new Set(["UNAVAILABLE", "CONNECTION_LOST", "TOO_MANY_CONNECTIONS"]);
/** The retryable authentication errors. For example, many other users may be authenticating right now. */
const RETRYABLE_AUTH_ERRORS: ReadonlySet<ErrorCode> = new Set([
  ...(["TOO_MANY_REQUESTS", "TIMEOUT", "NO_LEADER", "LEADER_CHANGED", "STOPPED"] as const),
]);

/** Whether a member was reached, but cannot authenticate the user yet. */
export function isRetryableAuthError(error: unknown): boolean {
  return StoreError.is(error) && (RETRYABLE_AUTH_ERRORS.has(error.code) || isOldAuthRevision(error));
}

/** Whether a later connection attempt may succeed. False, for example, if the member has another protocol version. */
export function mayReconnect(error: unknown): boolean {
  return !StoreError.is(error) || CONNECTION_ERRORS.has(error.code) || isRetryableAuthError(error);
}

/** All members would reject the same password. A token is different: another member may accept it. */
function isWrongPassword(error: unknown): boolean {
  return StoreError.is(error, "UNAUTHENTICATED") && !mustReauthenticate(error.message) && !isOldAuthRevision(error);
}

/**
 * Combines the errors of all endpoints into one. The result is retryable if any of them is, unless most of the
 * endpoints now belong to another cluster.
 */
function combineDialErrors(reasons: readonly unknown[]): unknown {
  if (reasons.length === 1 || !reasons.some(mayReconnect)) return reasons.at(-1);
  // An authentication error from a reachable member is more informative than the errors of unreachable members.
  const response = reasons.find(isRetryableAuthError);
  if (response !== undefined) return response;
  // The others may never come back, for example if the cluster now has fewer members.
  const foreign = reasons.filter((reason) => StoreError.is(reason, "CLUSTER_MISMATCH"));
  if (foreign.length * 2 > reasons.length) return foreign[0];
  const texts = reasons.map((reason) => bareMessageOf(reason));
  // `TOO_MANY_CONNECTIONS` is more informative than `UNAVAILABLE`.
  const full = reasons.find((reason) => StoreError.is(reason, "TOO_MANY_CONNECTIONS"));
  return new StoreError(full === undefined ? "UNAVAILABLE" : "TOO_MANY_CONNECTIONS", {
    message: `quorate: ${[...new Set(texts)].join("; ")}`,
    cause: full ?? reasons[0],
  });
}

export function closedError(): StoreError {
  return new StoreError("CANCELLED", { message: CLOSED });
}
