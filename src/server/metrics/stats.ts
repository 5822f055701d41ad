/**
 * Collects the stats of all members: their current values, and their samples of the last hour. The member that receives
 * the request queries all others.
 */
import { messageOf, StoreError } from "../../base/errors.ts";
import { VERSION } from "../../base/version.ts";
import { hostsOf } from "../../health/checks.ts";
import { FIVE_MINUTES, type Sample, type Trends, trendsOf, withNames } from "../../health/stats.ts";
import { sleep, type Timer } from "../../platform/clock.ts";
import type { Logger } from "../../platform/log.ts";
import type { Member } from "../../protocol/key-value.ts";
import type { StatsRequest } from "../../protocol/requests.ts";
import type { StatsResult, WireStats } from "../../protocol/responses.ts";
import type { RaftHostObserver } from "../../raft-host/observer.ts";
import { isLoopback } from "../../transport/address.ts";
import { HealthLog } from "./health-log.ts";
import { MetricsSink, type ProcessStats, type RecentP99 } from "./histograms.ts";
import { currentStatsOf, type MetricSources, renderMemberMetrics, renderMetrics, sampleOf } from "./registry.ts";

const SAMPLE_MS = 10_000;
/** The number of samples in an hour. */
const SAMPLES = 360;
/** How long to wait for a peer's response. */
const RESPONSE_TIMEOUT_MS = 1_000;
const RETRY_MS = 50;

export interface StatsCollectorOptions extends Omit<MetricSources, "counts" | "process" | "recentP99"> {
  readonly log: Logger;
  readonly metrics: MetricsSink;
  readonly backupUrl?: string | undefined;
  readonly ownCommand?: string | undefined;
  readonly isInPod?: boolean | undefined;
  readonly startCommands?: Readonly<Record<string, string>> | undefined;
}

/** The member needs the sink before it creates `StatsCollector`, because the sink measures the Raft host. */
export { MetricsSink };

export class StatsCollector implements RaftHostObserver {
  readonly healthLog: HealthLog;
  readonly #options: StatsCollectorOptions;
  readonly #ring = new SampleRing();
  #process: ProcessStats;
  #recentP99: RecentP99;
  #trends: Trends = trendsOf(undefined, []);
  #timer: Timer | undefined;

  constructor(options: StatsCollectorOptions) {
    this.#options = options;
    this.healthLog = new HealthLog(options);
    this.#process = options.metrics.process();
    this.#recentP99 = options.metrics.recentP99();
  }

  start(): void {
    this.#timer = this.#options.clock.every(SAMPLE_MS, () => {
      this.#forgetRemovedPeers();
      this.#process = this.#options.metrics.process();
      this.#recentP99 = this.#options.metrics.recentP99();
      const sample = sampleOf(this.sources());
      this.#ring.add(toIntegers(sample));
      const names = Object.keys(sample);
      const named = (values: readonly number[]): Sample => withNames(names, values);
      this.#trends = trendsOf(named(this.#ring.oldest!), this.#ring.newest(FIVE_MINUTES).map(named));
    });
  }

  stop(): void {
    this.#timer?.cancel();
  }

  sources(): MetricSources {
    const { raftHost } = this.#options;
    const counts = { ...raftHost.metrics(), ...raftHost.machine.metrics };
    return {
      ...this.#options,
      counts,
      process: this.#process,
      recentP99: this.#recentP99,
    };
  }

  /** The body of `/metrics`. */
  metricsText(): Promise<string> {
    this.#forgetRemovedPeers();
    return this.#options.metrics.render(() => renderMetrics(this.sources()));
  }

  /** The text of `node.metrics()`. */
  memberMetricsText(): string {
    this.#forgetRemovedPeers();
    return renderMemberMetrics(this.sources(), this.#options.metrics.histograms);
  }

  /** Not at the membership change, because the connection to a removed member lasts a little longer. */
  #forgetRemovedPeers(): void {
    const { metrics, raftHost } = this.#options;
    metrics.retainPeers(raftHost.metrics().peers.map(({ id }) => id));
  }

  /** Returns the stats of this member only. */
  own({ pastMs = 0 }: StatsRequest): StatsResult {
    const { raftHost } = this.#options;
    const { id, machine, soft } = raftHost;
    const { progress } = raftHost.status();
    const values = { ...currentStatsOf(this.sources()), ...this.#trends };
    const others = machine.members().filter((member) => member.id !== id);
    const member = machine.members().find((each) => each.id === id) ?? unlisted(id);
    const { ownCommand, startCommands = {} } = this.#options;
    // Do not reveal this machine's paths to other machines.
    const isLocal = hostsOf({ member }).every(isLoopback);
    const stats: WireStats = {
      member,
      error: this.#options.autopilot?.waitReason(),
      version: VERSION,
      leader: soft.leader,
      clockAheadMs: 0,
      names: Object.keys(values),
      now: toIntegers(values),
      samples: this.#ring.newest(Math.ceil(pastMs / SAMPLE_MS)),
      peers: others.map((peer) => ({
        id: peer.id,
        isConnected: raftHost.connectedSince(peer.id) !== undefined,
        index: progress.find((one) => one.id === peer.id)?.match ?? 0,
      })),
      ownCommand: isLocal ? ownCommand : undefined,
      starts: isLocal ? Object.entries(startCommands).map(([name, command]) => ({ name, command })) : undefined,
      autopilot: this.#options.autopilot?.status(),
      backupUrl: this.#options.backupUrl,
    };
    return { kind: "stats", members: [stats] };
  }

  /** Returns the stats of all members, ordered by id. */
  async all(request: StatsRequest, isAnonymous: boolean = false): Promise<StatsResult> {
    const { raftHost } = this.#options;
    const requests = raftHost.machine
      .members()
      .map((member) =>
        member.id === raftHost.id ? this.own(request).members[0]! : this.#fetchPeerStats(member, request, isAnonymous),
      );
    return { kind: "stats", members: await Promise.all(requests) };
  }

  async #fetchPeerStats(member: Member, request: StatsRequest, isAnonymous: boolean): Promise<WireStats> {
    const { clock, raftHost } = this.#options;
    const deadline = clock.now() + RESPONSE_TIMEOUT_MS;
    for (;;) {
      const sentAt = clock.wallNow();
      try {
        if (raftHost.connectedSince(member.id) === undefined) throw new StoreError("CONNECTION_LOST");
        const { members } = await raftHost.callPeer(member.id, { ...request, own: true }, deadline, isAnonymous);
        const [stats] = members;
        if (stats === undefined) throw new StoreError("INTERNAL");
        const time = stats.now[stats.names.indexOf("time")] ?? sentAt;
        return { ...stats, clockAheadMs: Math.round(time - (sentAt + clock.wallNow()) / 2) };
      } catch (error) {
        // A leader change fails the calls to all peers, so retry. Any other error becomes that member's result.
        if (!StoreError.is(error, "LEADER_CHANGED") || clock.now() + RETRY_MS >= deadline) {
          const none = { version: "", clockAheadMs: 0, names: [], now: [], samples: [], peers: [] };
          return { member, error: messageOf(error), ...none };
        }
      }
      await sleep(clock, RETRY_MS);
    }
  }
}

/** A ring buffer of the latest samples. Its size is fixed: 69 KB for 24 stats. */
export class SampleRing {
  #values: Float64Array = new Float64Array(0);
  #added = 0;

  add(sample: readonly number[]): void {
    if (this.#added === 0) this.#values = new Float64Array(SAMPLES * sample.length);
    this.#values.set(sample, (this.#added % SAMPLES) * sample.length);
    this.#added += 1;
  }

  /** `undefined` before the first sample. */
  get oldest(): number[] | undefined {
    return this.#added === 0 ? undefined : this.#at(Math.max(0, this.#added - SAMPLES));
  }

  /** At most `count` samples, oldest first. */
  newest(count: number): number[][] {
    const from = this.#added - Math.min(count, SAMPLES, this.#added);
    return Array.from({ length: this.#added - from }, (_, i) => this.#at(from + i));
  }

  #at(sample: number): number[] {
    const width = this.#values.length / SAMPLES;
    const from = (sample % SAMPLES) * width;
    return [...this.#values.subarray(from, from + width)];
  }
}

/** Some network disks report 8 EiB, which is too large for a number on the wire. */
const toIntegers = (values: Sample): number[] =>
  Object.values(values).map((value) => Math.min(Math.round(value), Number.MAX_SAFE_INTEGER));

/** A member that was removed, or that has not applied its own addition yet. */
function unlisted(id: Member["id"]): Member {
  return { id, name: "", peerUrls: [], clientUrls: [], isLearner: false };
}
