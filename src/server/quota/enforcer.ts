/**
 * Enforces the quotas of this member (etcd-semantics 7.4, docs/internals/design/memory.md#quotas). A write that lacks
 * room waits if a compaction can make room. Otherwise it is rejected, and raises a cluster-wide alarm. While the alarm
 * is active, every member rejects writes that need space. This member clears the alarm when it has space again.
 */
import { StoreError } from "../../base/errors.ts";
import { formatId, type MemberId } from "../../base/ids.ts";
import { formatBytes } from "../../base/printable.ts";
import type { Timer } from "../../platform/clock.ts";
import { quotasOf } from "../../platform/limits.ts";
import { QUOTA_EXCEEDED, QUOTA_NEAR } from "../../platform/log.ts";
import type { Resources } from "../../platform/world.ts";
import { addedBy, ruleOf } from "../../protocol/request-table.ts";
import type { Request } from "../../protocol/requests.ts";
import type { RaftHostObserver } from "../../raft-host/observer.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import { MORE_SPACE } from "../../raft-host/state/pinned-space.ts";
import type { AlarmCommand } from "../../state-machine/command.ts";
import type { Applied } from "../../state-machine/state-machine.ts";
import { EarlyCompactor, type EarlyCompactorOptions } from "./early-compactor.ts";
import { type MemberQuotas, memberQuotas, type Quota } from "./quota.ts";

/** etcd warns above this size, because opening a member and sending snapshots take long. */
const LARGE_BYTES = 8 * 1024 ** 3;
const CHECK_INTERVAL_MS = 1_000;
/**
 * The alarm is cleared when a tenth of each quota is free. With only a few free bytes, the next write would raise it
 * again.
 */
const RELEASE_AT = 0.9;
/**
 * The same for an alarm from before this start, or of a member that is down. A snapshot may have caused it, and has
 * ended since. Up to this share, a store takes writes.
 */
const UNKNOWN_CAUSE_RELEASE_AT = 0.95;
/** A warning is logged at this share of a quota, and again only after it has fallen below `WARN_AGAIN_BELOW`. */
const WARN_AT = 0.8;
const WARN_AGAIN_BELOW = 0.7;
const PROPOSE_TIMEOUT_MS = 5_000;
/** A member that is only restarting keeps its alarm. */
const ABSENT_MS = 30_000;
/** A follower that has caught up trusts its state for this long. */
const CURRENT_MS = 1_000;
/** A follower that lags by more than this raises no alarm. */
const CATCH_UP_TIMEOUT_MS = 60_000;

/** The write is rejected, and raises the alarm. */
type LastingShortage =
  /** No compaction can make room in this quota. */
  | { readonly kind: "full"; readonly quota: Quota }
  /** A snapshot that must go on keeps the disk from freeing space. */
  | { readonly kind: "pinned" };

/** For the other kinds, the write waits. */
type Shortage =
  | LastingShortage
  /** A compaction can make room in this quota. */
  | { readonly kind: "history"; readonly quota: Quota }
  /** This member has room again, but its alarm is still active. */
  | { readonly kind: "alarm" }
  /** This member's state is full, but may be out of date. */
  | { readonly kind: "stale" };

export interface QuotaEnforcerOptions extends Resources, Omit<EarlyCompactorOptions, "quotas" | "raftHost"> {
  /** 0: the defaults. Below 0: no quotas. */
  readonly quotaBackendBytes: number;
  readonly raftHost: EarlyCompactorOptions["raftHost"] &
    Pick<RaftHost, "otherRecordBytes" | "atBoundary" | "connectedSince" | "pinned" | "linearizable" | "compacted">;
}

export class QuotaEnforcer implements RaftHostObserver {
  readonly compactor: EarlyCompactor;
  readonly #options: QuotaEnforcerOptions;
  readonly #quotas: MemberQuotas;
  readonly #warned = new Set<Quota>();
  /** On the leader: since when it has had no connection to a member that has an alarm. */
  #absentSince = new Map<MemberId, number>();
  #timer: Timer | undefined;
  /** An alarm proposal is in flight. */
  #proposing = false;
  /** Why this member has last raised its alarm. The log does not say, so it is unknown after a start. */
  #alarmCause: LastingShortage["kind"] | "unknown" = "unknown";
  #isCatchingUp = false;
  #caughtUpAt = -Infinity;
  #stopped = false;

  constructor(options: QuotaEnforcerOptions) {
    const { quotaBackendBytes, raftHost, log } = options;
    this.#options = options;
    this.#quotas = memberQuotas(options, quotaBackendBytes, raftHost);
    this.compactor = new EarlyCompactor({ ...options, quotas: this.#quotas });
    if (quotaBackendBytes > LARGE_BYTES) {
      log.warn(
        { quotaBackendBytes, recommendedMax: LARGE_BYTES },
        "the quota is larger than recommended: restarts and snapshots will be slow",
      );
    }
  }

  /** 0: no quota. */
  get quotaBackendBytes(): number {
    return orZero(this.#quotas[0].bytes);
  }

  /** 0: no quota. */
  get memoryQuotaBytes(): number {
    return orZero(this.#quotas[1].bytes);
  }

  /** What counts against the memory quota. */
  get memoryUsedBytes(): number {
    return this.#quotas[1].usedBytes;
  }

  /** The alarm of this member is active. */
  get isFull(): boolean {
    const { machine, id } = this.#options.raftHost;
    return machine.alarms.noSpace && machine.alarms.isActive(id, "nospace");
  }

  start(): void {
    const { clock, raftHost } = this.#options;
    this.compactor.restart();
    this.#timer = clock.every(CHECK_INTERVAL_MS, () => raftHost.atBoundary(() => this.#check()));
  }

  onSnapshotInstalled(): void {
    this.compactor.restart();
  }

  stop(): void {
    this.#stopped = true;
    this.#timer?.cancel();
  }

  /**
   * Call this before all other checks, as etcd does. Returns false if the request must wait for room. Raises the alarm
   * and throws `NO_SPACE` if there will be none.
   */
  admit(request: Request): boolean {
    const bytes = ruleOf(request, "adds");
    const shortage = bytes === 0 ? undefined : this.#shortageFor(bytes);
    if (shortage === undefined) return true;
    this.#respondTo(shortage, bytes);
    if (shortage.kind === "full") throw noSpace(this.#describe(shortage.quota, bytes), shortage.quota);
    if (shortage.kind === "pinned") throw noSpace(this.#describePinned());
    return false;
  }

  /** Whether `admit` may hold or reject such a write. It starts nothing, so it is safe before the caller is authorized. */
  isShortOfRoom(recordBytes: number): boolean {
    return this.isFull || this.#shortageFor(recordBytes) !== undefined;
  }

  /** Whether a write that adds `recordBytes` can be neither proposed nor rejected yet. */
  mustWait(recordBytes: number): boolean {
    const kind = this.#shortageFor(recordBytes)?.kind;
    return kind !== undefined && kind !== "full" && kind !== "pinned";
  }

  /** Starts the work for which such a write must wait. */
  makeRoom(recordBytes: number): void {
    this.#respondTo(this.#shortageFor(recordBytes), recordBytes);
  }

  /** A write that takes the state above a quota succeeds. But it may raise the alarm, so later writes are rejected. */
  onApplied({ envelope, outcome }: Applied): void {
    if (envelope === undefined || !outcome.ok) return;
    const { command } = envelope;
    if (addedBy(command) > 0) this.#respondTo(this.#shortageFor(0), 0);
    else if (this.#mayClearAlarm && command.kind !== "alarm") this.#propose("deactivate");
  }

  /** The state machine rejects a write during an alarm, but knows no member's limits. This error has them. */
  explainAlarm(): StoreError {
    const { machine } = this.#options.raftHost;
    if (this.isFull && this.#alarmCause === "pinned") return noSpace(this.#describePinned());
    if (this.isFull) {
      const fullest = this.#quotas.reduce((a, b) => (this.#shareOf(a) >= this.#shareOf(b) ? a : b));
      return noSpace(this.#describe(fullest, 0), fullest);
    }
    const nameOf = (id: bigint): string => machine.members().find((one) => one.id === id)?.name || formatId(id);
    // A retry gets the cached result of its first attempt, also after the alarm.
    if (!machine.alarms.noSpace) return noSpace("the store was full, and has room again");
    const names = machine.alarms.list.map(({ member }) => nameOf(member)).join(", ");
    return noSpace(
      `the member ${names} has reached a quota, or cannot free space while it sends a snapshot. Its log says which. ` +
        "For a quota, delete keys or raise its limits. For a snapshot, retry when it has ended",
    );
  }

  /** Why a write that adds `recordBytes` cannot be proposed now. It changes nothing. */
  #shortageFor(recordBytes: number): Shortage | undefined {
    let lacking: Quota | undefined;
    for (const quota of this.#quotas) {
      if (quota.fits(recordBytes)) continue;
      if (this.compactor.canMakeRoom(quota, recordBytes)) lacking = quota;
      else return this.#isCurrent ? { kind: "full", quota } : { kind: "stale" };
    }
    if (this.#options.raftHost.pinned.blocker !== undefined) return { kind: "pinned" };
    // If the alarm stays, the state machine rejects the write.
    if (this.isFull) return this.#mayClearAlarm ? { kind: "alarm" } : undefined;
    return lacking && { kind: "history", quota: lacking };
  }

  #respondTo(shortage: Shortage | undefined, recordBytes: number): void {
    switch (shortage?.kind) {
      case "history":
        this.compactor.makeRoom(shortage.quota);
        break;
      case "alarm":
        this.#propose("deactivate");
        break;
      case "stale":
        if (!this.#isCatchingUp) void this.#catchUp();
        break;
      case "full":
      case "pinned":
        this.#raiseAlarm(shortage, recordBytes);
        break;
      case undefined:
        break;
    }
  }

  /**
   * Otherwise this member may be replaying a time at which the store was full. Ignoring the entries of its own WAL would
   * not do, because the entries that it gets from the leader have such times too.
   */
  get #isCurrent(): boolean {
    const { clock, raftHost } = this.#options;
    const { role, term } = raftHost.soft;
    if (role === "leader") return raftHost.machine.applied.term === term;
    return clock.now() - this.#caughtUpAt < CURRENT_MS;
  }

  /** Raises the alarm if the store is still full when this member has applied all that is committed now. */
  async #catchUp(): Promise<void> {
    const { clock, raftHost } = this.#options;
    this.#isCatchingUp = true;
    try {
      await raftHost.linearizable(clock.now() + CATCH_UP_TIMEOUT_MS);
      // The others had time to remove these records before the next write.
      if (raftHost.machine.compactionPending) await raftHost.compacted();
    } catch {
      // The next write that does not fit tries again.
      return;
    } finally {
      this.#isCatchingUp = false;
    }
    this.#caughtUpAt = clock.now();
    const shortage = this.#shortageFor(0);
    if (shortage?.kind === "full") this.#raiseAlarm(shortage, 0);
  }

  /** History counts only if it does not yield. */
  #shareOf(quota: Quota): number {
    return (this.compactor.isEnabled ? quota.liveBytes : quota.usedBytes) / quota.bytes;
  }

  /** Names the limit, what fills it, and the way out. */
  #describe(quota: Quota, recordBytes: number): string {
    const { quotaBackendBytes, volumeBytes = Infinity } = this.#options;
    const followsVolume = quotaBackendBytes === 0 && quota.bytes < quotasOf({}, 0).diskBytes;
    const limit = {
      disk: followsVolume ? `use a volume larger than ${formatBytes(volumeBytes)}` : "raise quotaBackendBytes",
      memory: "raise the memory limit of the process",
      heap: "raise V8's heap limit (--max-old-space-size)",
    }[quota.name];
    const { liveBytes, usedBytes, bytes } = quota;
    const live = `live data takes ${formatBytes(liveBytes)} of the ${quota.name} quota of ${formatBytes(bytes)}`;
    const cost = quota.costOf(recordBytes);
    const write = cost > (1 - RELEASE_AT) * bytes ? `, and the write needs ${formatBytes(cost)}` : "";
    if (this.compactor.isEnabled) return `${live}${write}. Delete keys, or ${limit}`;
    const history = `history takes ${formatBytes(usedBytes - liveBytes)}, which autoCompactionRetention keeps`;
    return `${live}, and ${history}${write}. Compact, after deleting keys if needed, or ${limit}`;
  }

  #describePinned(): string {
    const { bytes, blocker, essentialReader, roomBytes } = this.#options.raftHost.pinned;
    const dead = `${formatBytes(bytes)} of compacted revisions`;
    // A compaction may have made a little room, although the reader goes on.
    if (essentialReader === undefined) return `a snapshot has ended, and the member is freeing ${dead}. Retry`;
    if (blocker !== undefined && roomBytes >= 0)
      return `several snapshots have nearly filled the volume. Retry when one has ended, or ${MORE_SPACE}`;
    const reader = essentialReader === "backup" ? "the upload of a backup" : "the snapshot for a follower";
    return `${reader} keeps ${dead} from being freed. Retry when it has ended, or ${MORE_SPACE}`;
  }

  /** If the proposal is lost, the next write that does not fit raises the alarm again. */
  #raiseAlarm(shortage: LastingShortage, recordBytes: number): void {
    if (this.isFull || this.#proposing || this.#stopped) return;
    this.#alarmCause = shortage.kind;
    if (shortage.kind === "full") this.#warn(QUOTA_EXCEEDED, shortage.quota, recordBytes);
    else this.#options.log.warn({ reason: this.#describePinned() }, QUOTA_EXCEEDED);
    this.#propose("activate");
  }

  /** A store that took writes before a snapshot also takes them after it, however near it is to a quota. */
  get #mayClearAlarm(): boolean {
    if (!this.isFull) return false;
    if (this.#alarmCause === "pinned") return !this.#options.raftHost.pinned.isOverLimit;
    return this.#hasRoom(this.#alarmCause);
  }

  #hasRoom(cause: "full" | "unknown"): boolean {
    const share = cause === "unknown" ? UNKNOWN_CAUSE_RELEASE_AT : RELEASE_AT;
    return this.#quotas.every((quota) => this.#shareOf(quota) <= share);
  }

  /** A member that is down cannot see that keys have gone. If it returns and is still full, it raises its alarm again. */
  #clearAlarmsOfAbsent(): void {
    const { clock, raftHost } = this.#options;
    const { machine, soft } = raftHost;
    const before = this.#absentSince;
    this.#absentSince = new Map();
    if (soft.role !== "leader" || !machine.alarms.noSpace) return;
    for (const { id } of machine.members()) {
      const isPresent = id === raftHost.id || raftHost.connectedSince(id) !== undefined;
      if (isPresent || !machine.alarms.isActive(id, "nospace")) continue;
      const since = before.get(id) ?? clock.now();
      this.#absentSince.set(id, since);
      if (clock.now() - since >= ABSENT_MS && this.#hasRoom("unknown")) this.#propose("deactivate", id);
    }
  }

  #check(): void {
    if (this.#stopped) return;
    this.compactor.check();
    if (this.#mayClearAlarm) this.#propose("deactivate");
    this.#clearAlarmsOfAbsent();
    for (const quota of this.#quotas) {
      const share = this.#shareOf(quota);
      if (share < WARN_AGAIN_BELOW) this.#warned.delete(quota);
      else if (share >= WARN_AT && !this.#warned.has(quota))
        this.#warn(this.isFull && this.#alarmCause !== "pinned" ? QUOTA_EXCEEDED : QUOTA_NEAR, quota, 0);
    }
  }

  #warn(message: string, quota: Quota, recordBytes: number): void {
    const { name, bytes: quotaBytes, usedBytes, liveBytes } = quota;
    this.#warned.add(quota);
    const reason = this.#describe(quota, recordBytes);
    this.#options.log.warn({ quota: name, quotaBytes, usedBytes, liveBytes, reason }, message);
  }

  #propose(action: AlarmCommand["action"], member: MemberId = this.#options.raftHost.id): void {
    if (this.#proposing || this.#stopped) return;
    this.#proposing = true;
    const { clock, raftHost } = this.#options;
    const done = (): void => {
      this.#proposing = false;
    };
    raftHost
      .propose({ kind: "alarm", action, member, alarm: "nospace" }, clock.now() + PROPOSE_TIMEOUT_MS)
      .then(done, done);
  }
}

const orZero = (bytes: number): number => (bytes === Infinity ? 0 : bytes);

function noSpace(reason: string, quota?: Quota): StoreError {
  const details = quota === undefined ? {} : { quota: quota.name, quotaBytes: quota.bytes };
  return new StoreError("NO_SPACE", { explanation: reason, details });
}
