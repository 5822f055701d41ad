/**
 * Enforces the quotas of this member (etcd-semantics 7.4, decision 65). A write that lacks room waits if a compaction
 * can make room. Otherwise it is rejected, and raises a cluster-wide alarm. While the alarm is active, every member
 * rejects writes that need space. This member clears the alarm when it has space again.
 */
import { ERRORS, StoreError } from "../../base/errors.ts";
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
/** A warning is logged at this share of a quota, and again only after it has fallen below `WARN_AGAIN_BELOW`. */
const WARN_AT = 0.8;
const WARN_AGAIN_BELOW = 0.7;
const PROPOSE_TIMEOUT_MS = 5_000;
/** A member that is only restarting keeps its alarm. */
const ABSENT_MS = 30_000;

export interface QuotaEnforcerOptions extends Resources, Omit<EarlyCompactorOptions, "quotas" | "raftHost"> {
  /** 0: the defaults. Below 0: no quotas. */
  readonly quotaBackendBytes: number;
  readonly raftHost: EarlyCompactorOptions["raftHost"] &
    Pick<RaftHost, "otherRecordBytes" | "atBoundary" | "connectedSince">;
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

  get memoryBytes(): number {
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
    const room = bytes === 0 ? "now" : this.seekRoom(bytes);
    if (typeof room === "string") return room === "now";
    this.#raiseAlarm(room, bytes);
    throw noSpace(this.#describe(room, bytes), room);
  }

  /** Whether `seekRoom` may make such a write wait. It starts nothing, so it is safe before the caller is authorized. */
  isShortOfRoom(recordBytes: number): boolean {
    return this.isFull || this.#quotas.some((quota) => !quota.fits(recordBytes));
  }

  /**
   * When a write that adds `recordBytes` can be proposed, or the quota that it exceeds for good. For "soon", this has
   * begun to make room.
   */
  seekRoom(recordBytes: number): "now" | "soon" | Quota {
    let lacking: Quota | undefined;
    for (const quota of this.#quotas) {
      if (quota.fits(recordBytes)) continue;
      if (!this.compactor.canMakeRoom(quota, recordBytes)) return quota;
      lacking = quota;
    }
    // If the alarm stays, the state machine rejects the write.
    if (this.isFull) return this.#clearAlarmIfRoom() ? "soon" : "now";
    if (lacking === undefined) return "now";
    this.compactor.makeRoom(lacking);
    return "soon";
  }

  /** A write that takes the state above a quota succeeds. But it may raise the alarm, so later writes are rejected. */
  onApplied({ envelope, outcome }: Applied): void {
    if (envelope === undefined || !outcome.ok) return;
    const { command } = envelope;
    if (addedBy(command) > 0) {
      const room = this.seekRoom(0);
      if (typeof room !== "string") this.#raiseAlarm(room, 0);
    } else if (this.isFull && command.kind !== "alarm") this.#clearAlarmIfRoom();
  }

  /** The state machine rejects a write during an alarm, but knows no member's limits. This error has them. */
  explainAlarm(): StoreError {
    const { machine } = this.#options.raftHost;
    if (this.isFull) {
      const fullest = this.#quotas.reduce((a, b) => (this.#shareOf(a) >= this.#shareOf(b) ? a : b));
      return noSpace(this.#describe(fullest, 0), fullest);
    }
    const nameOf = (id: bigint): string => machine.members().find((one) => one.id === id)?.name || formatId(id);
    // A retry gets the cached result of its first attempt, also after the alarm.
    if (!machine.alarms.noSpace) return noSpace("the store was full, and has room again");
    const names = machine.alarms.list.map(({ member }) => nameOf(member)).join(", ");
    return noSpace(`the member ${names} has reached a quota, which its log names. Delete keys, or raise its limits`);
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

  /** If the proposal is lost, the next write that does not fit raises the alarm again. */
  #raiseAlarm(quota: Quota, recordBytes: number): void {
    if (this.isFull || this.#proposing || this.#stopped) return;
    this.#warn(QUOTA_EXCEEDED, quota, recordBytes);
    this.#propose("activate");
  }

  /** Returns false if the alarm must stay. */
  #clearAlarmIfRoom(): boolean {
    const hasRoom = this.#hasRoom;
    if (hasRoom) this.#propose("deactivate");
    return hasRoom;
  }

  get #hasRoom(): boolean {
    return this.#quotas.every((quota) => this.#shareOf(quota) <= RELEASE_AT);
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
      if (clock.now() - since >= ABSENT_MS && this.#hasRoom) this.#propose("deactivate", id);
    }
  }

  #check(): void {
    if (this.#stopped) return;
    this.compactor.check();
    if (this.isFull) this.#clearAlarmIfRoom();
    this.#clearAlarmsOfAbsent();
    for (const quota of this.#quotas) {
      const share = this.#shareOf(quota);
      if (share < WARN_AGAIN_BELOW) this.#warned.delete(quota);
      else if (share >= WARN_AT && !this.#warned.has(quota))
        this.#warn(this.isFull ? QUOTA_EXCEEDED : QUOTA_NEAR, quota, 0);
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
  return new StoreError("NO_SPACE", { message: `${ERRORS.NO_SPACE.message}: ${reason}`, details });
}
