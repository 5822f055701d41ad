/**
 * The space quota of this member (etcd-semantics 7.4). A write that would exceed it is rejected, and raises a
 * cluster-wide alarm. While the alarm is active, every member rejects writes that need space. This member clears the
 * alarm when it has space again.
 *
 * The key index (names and revisions of all keys) is in memory. If it reaches its own quota,
 * that raises the alarm too.
 */
import { StoreError } from "../../base/errors.ts";
import type { Clock, Timer } from "../../platform/clock.ts";
import type { Logger } from "../../platform/log.ts";
import type { Resources } from "../../platform/world.ts";
import { addedBy, ruleOf } from "../../protocol/request-table.ts";
import type { Request } from "../../protocol/requests.ts";
import { quotasOf } from "../../raft-host/limits.ts";
import type { RaftHostObserver } from "../../raft-host/observer.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import type { AlarmCommand } from "../../state-machine/command.ts";
import type { Applied } from "../../state-machine/state-machine.ts";

/** etcd warns above this size, because opening a member and sending snapshots take long. */
const LARGE_BYTES = 8 * 1024 ** 3;
/** How often a member checks the memory of its key index, and whether it has space again after an alarm. */
const CHECK_INTERVAL_MS = 1_000;
/**
 * The alarm is cleared when a tenth of the quota is free. With only a few free bytes, the next write would raise it
 * again.
 */
const RELEASE_AT = 0.9;
const PROPOSE_TIMEOUT_MS = 5_000;
/** A warning is logged once, at this share of that limit. */
const WARN_AT = 0.8;

export interface QuotaEnforcerOptions extends Resources {
  readonly clock: Clock;
  readonly log: Logger;
  /** 0: etcd's default of 2 GiB. Below 0: no quota. */
  readonly quotaBackendBytes: number;
  readonly raftHost: Pick<RaftHost, "id" | "machine" | "usedBytes" | "propose">;
}

export class QuotaEnforcer implements RaftHostObserver {
  readonly #options: QuotaEnforcerOptions;
  readonly #quota: number;
  readonly #keyQuota: number;
  #isIndexFull = false;
  #warned = false;
  #timer: Timer | undefined;
  /** An alarm proposal is in flight. */
  #proposing = false;
  #stopped = false;

  constructor(options: QuotaEnforcerOptions) {
    const { quotaBackendBytes, log } = options;
    this.#options = options;
    ({ diskBytes: this.#quota, memoryBytes: this.#keyQuota } = quotasOf(options, quotaBackendBytes));
    if (this.#quota > LARGE_BYTES && this.#quota !== Infinity) {
      log.warn(
        { quotaBackendBytes, recommendedMax: LARGE_BYTES },
        "the quota is larger than recommended: restarts and snapshots will be slow",
      );
    }
  }

  /** 0: no quota. */
  get quotaBackendBytes(): number {
    return this.#quota === Infinity ? 0 : this.#quota;
  }

  /** The memory limit of the key index. 0: no quota. */
  get indexQuotaBytes(): number {
    return this.#keyQuota === Infinity ? 0 : this.#keyQuota;
  }

  start(): void {
    this.#timer = this.#options.clock.every(CHECK_INTERVAL_MS, () => this.#check());
  }

  stop(): void {
    this.#stopped = true;
    this.#timer?.cancel();
  }

  /**
   * Call this before all other checks, as etcd does. Raises the alarm and throws `NO_SPACE` if the request does not
   * fit.
   */
  admit(request: Request): void {
    const bytes = ruleOf(request, "adds");
    if (bytes === 0 || this.#options.raftHost.usedBytes + bytes < this.#quota) return;
    this.#raiseAlarm();
    throw new StoreError("NO_SPACE");
  }

  /** A write that takes the state above the quota succeeds. But it raises the alarm, so later writes are rejected. */
  onApplied({ envelope, outcome }: Applied): void {
    if (envelope === undefined || !outcome.ok) return;
    const isOutOfSpace = this.#isIndexFull || this.#options.raftHost.usedBytes >= this.#quota;
    if (isOutOfSpace && addedBy(envelope.command) > 0) this.#raiseAlarm();
  }

  /** The alarm of this member is active. */
  get isFull(): boolean {
    return this.#options.raftHost.machine.alarms.isActive(this.#options.raftHost.id, "nospace");
  }

  /** If the proposal is lost, the next write that does not fit raises the alarm again. */
  #raiseAlarm(): void {
    if (this.isFull || this.#proposing || this.#stopped) return;
    const { usedBytes, machine } = this.#options.raftHost;
    this.#options.log.warn(
      {
        usedBytes,
        quotaBackendBytes: this.quotaBackendBytes,
        indexBytes: machine.metrics.indexBytes,
        indexQuotaBytes: this.indexQuotaBytes,
      },
      "quota exceeded: writes are rejected",
    );
    this.#propose("activate");
  }

  #check(): void {
    const { usedBytes, machine } = this.#options.raftHost;
    const { indexBytes } = machine.metrics;
    // Do not raise the alarm here. The next write raises it, but still succeeds. After an operator has cleared the
    // alarm, this one write is needed: a compaction removes deleted keys only after a later revision.
    this.#isIndexFull = indexBytes >= this.#keyQuota;
    if (this.isFull && usedBytes <= this.#quota * RELEASE_AT && indexBytes <= this.#keyQuota * RELEASE_AT) {
      this.#propose("deactivate");
    }
    const isNear = indexBytes >= this.#keyQuota * WARN_AT;
    if (isNear && !this.#warned) {
      this.#options.log.warn(
        { indexBytes, indexQuotaBytes: this.#keyQuota },
        "the key index is near its memory quota: writes will be rejected at the limit",
      );
    }
    this.#warned = isNear;
  }

  #propose(action: AlarmCommand["action"]): void {
    if (this.#proposing || this.#stopped) return;
    this.#proposing = true;
    const { clock, raftHost } = this.#options;
    const { id: member } = raftHost;
    const done = (): void => {
      this.#proposing = false;
    };
    raftHost
      .propose({ kind: "alarm", action, member, alarm: "nospace" }, clock.now() + PROPOSE_TIMEOUT_MS)
      .then(done, done);
  }
}
