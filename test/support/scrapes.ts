/**
 * Simulates members on virtual time and collects their Prometheus scrapes, on which `promtool` evaluates rules. Tests
 * that need it are skipped if it is missing (Debian package prometheus).
 */
import { spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { expect } from "vitest";
import { encodeUtf8 } from "../../src/base/bytes.ts";
import { leaseId } from "../../src/base/ids.ts";
import { NodeMetrics } from "../../src/embed/metrics.ts";
import { checkHealth, type HealthIssue } from "../../src/health/checks.ts";
import { decodeMemberStats } from "../../src/health/stats.ts";
import type { Logger } from "../../src/platform/log.ts";
import type { Request } from "../../src/protocol/requests.ts";
import type { StatsResult } from "../../src/protocol/responses.ts";
import type { ApplierPacing } from "../../src/raft-host/applier.ts";
import type { ProcessStats } from "../../src/server/metrics/histograms.ts";
import type { ServerOptions } from "../../src/server/options.ts";
import { Server } from "../../src/server/server.ts";
import { SimulatedWorld, type WorldOptions } from "../../src/testing/world.ts";
import { requestIn } from "./memory-exchange.ts";

export const RULES: string = resolve("deploy/prometheus/alerts.yml");
export const hasPromtool: boolean = spawnSync("promtool", ["--version"]).status === 0;
if (!hasPromtool) console.warn("alert rules are not tested: there is no promtool (Debian package prometheus)");

const dashboard = JSON.parse(readFileSync("deploy/grafana/quorate.json", "utf8")) as {
  readonly panels: readonly { readonly title: string; readonly targets: readonly { readonly expr: string }[] }[];
};
/** The queries of each panel of the dashboard. */
export const PANELS: readonly { readonly title: string; readonly exprs: readonly string[] }[] = dashboard.panels.map(
  ({ title, targets }) => ({ title, exprs: targets.map(({ expr }) => expr.replaceAll("$job", "quorate")) }),
);

export const NAMES: readonly string[] = ["n1", "n2", "n3"];
const SCRAPE_S = 60;
/** Between two steps of a scenario. */
const STEP_S = 5;
const DAY_MS = 24 * 3_600_000;
const LEASE = leaseId(7n);

export function accepts(...args: readonly string[]): void {
  const ran = spawnSync("promtool", args, { encoding: "utf8" });
  expect(`${ran.stdout}${ran.stderr}`).toContain("SUCCESS");
}

/** The scrapes, as series for `promtool`. */
export class Scrapes {
  /** The health issues that `quorate doctor` would have found at any time. */
  readonly found = new Set<string>();
  readonly #series = new Map<string, string[]>();
  readonly #files: readonly string[];
  /** Only the metrics named in this text are kept. The others would only take time. */
  readonly #users: string;
  #rounds = 0;

  /** `files` are rule files. `users` is any other text that names metrics. */
  constructor(files: readonly string[] = [RULES], users = "") {
    this.#files = files;
    this.#users = files.map((file) => readFileSync(file, "utf8")).join("") + users;
  }

  /** Adds the scrape of each target, or `undefined` if it does not respond. */
  add(pages: ReadonlyMap<string, string | undefined>): void {
    for (const [instance, page] of pages) {
      this.#put(`up{job="quorate",instance="${instance}"}`, page === undefined ? "0" : "1");
      for (const [, name, labels = "", value] of (page ?? "").matchAll(/^(\w+)(?:\{(.*)\})? (\S+)$/gm)) {
        if (!this.#users.includes(name!.replace(/_(sum|count)$/, ""))) continue;
        this.#put(`${name}{job="quorate",instance="${instance}"${labels === "" ? "" : `,${labels}`}}`, value!);
      }
    }
    this.#rounds += 1;
    for (const values of this.#series.values()) if (values.length < this.#rounds) values.push("stale");
  }

  #put(series: string, value: string): void {
    let values = this.#series.get(series);
    if (values === undefined) {
      values = Array.from({ length: this.#rounds }, () => "_");
      this.#series.set(series, values);
    }
    values.push(value);
  }

  /** Each alert that fired at any time, among those that `only` selects. */
  check(firing: readonly string[], only: string): void {
    const expr = `group by (alertname) (count_over_time(ALERTS{alertstate="firing"${only}}[${this.#minutes}m]))`;
    this.#expect([{ expr, samples: firing.map((name) => ({ labels: `{alertname="${name}"}`, value: 1 })) }]);
  }

  /** Each of these is a number at the end. */
  haveValues(exprs: readonly string[]): void {
    this.#expect(exprs.map((expr) => ({ expr: `group((${expr}) >= 0)`, samples: [{ labels: "{}", value: 1 }] })));
  }

  get #minutes(): number {
    return Math.ceil((this.#rounds * SCRAPE_S) / 60);
  }

  #expect(results: readonly { readonly expr: string; readonly samples: readonly object[] }[]): void {
    // etcd's calls are counted for each method and code, most of them never used.
    const isUsed = (series: string, values: readonly string[]): boolean =>
      !series.startsWith("grpc_") || values.some((value) => value !== "0");
    const input = [...this.#series]
      .filter(([series, values]) => isUsed(series, values))
      .map(([series, values]) => ({ series, values: values.join(" ") }));
    const plan = {
      rule_files: this.#files,
      evaluation_interval: "60s",
      tests: [
        {
          interval: `${SCRAPE_S}s`,
          input_series: input,
          promql_expr_test: results.map(({ expr, samples }) => ({
            expr,
            exp_samples: samples,
            eval_time: `${this.#minutes}m`,
          })),
        },
      ],
    };
    const dir = mkdtempSync(join(tmpdir(), "quorate-rules-"));
    try {
      // JSON is YAML too.
      writeFileSync(join(dir, "test.yml"), JSON.stringify(plan));
      accepts("test", "rules", join(dir, "test.yml"));
    } finally {
      rmSync(dir, { recursive: true });
    }
  }
}

export interface Scenario {
  readonly minutes?: number;
  readonly world?: Omit<WorldOptions, "seed">;
  readonly server?: Partial<ServerOptions>;
  /** Days until the certificates expire. */
  readonly certificateDays?: number;
  /** The process metrics of each member. */
  readonly process?: Partial<ProcessStats>;
  readonly log?: Logger;
  /** How fast members apply entries. Default: applying takes no virtual time. */
  readonly turns?: ApplierPacing;
  /** Called once, after two minutes of normal load. */
  readonly cause?: (cluster: Cluster) => void;
  /** Called each five seconds from then on. */
  readonly load?: (cluster: Cluster, second: number) => void;
}

/** Fake process metrics, because the real event loop and disk are those of the test. */
class FakeMetrics extends NodeMetrics {
  readonly #stats: Partial<ProcessStats>;

  constructor(stats: Partial<ProcessStats>) {
    super();
    this.#stats = { eventLoopDelayP99Us: 0, eventLoopDelayMaxUs: 0, ...stats };
  }

  override process(): ProcessStats {
    return { ...super.process(), ...this.#stats };
  }
}

export class Cluster {
  readonly world: SimulatedWorld;
  readonly servers = new Map<string, Server>();

  readonly #begunAt: number;

  constructor(options: Omit<WorldOptions, "seed"> = {}) {
    this.world = new SimulatedWorld({ seed: 5, ...options });
    this.#begunAt = this.world.clock.wallNow();
  }

  async open({ server, certificateDays = 90, process, log, turns }: Scenario): Promise<void> {
    const clientCertificateExpiresAt = this.#begunAt + certificateDays * DAY_MS;
    const members = NAMES.map((name) => ({ name, peerUrl: `ws://${name}:7401` }));
    const opening = NAMES.map(async (name) => {
      const options = {
        name,
        listenClientUrl: `ws://${name}:7400`,
        listenPeerUrl: `ws://${name}:7401`,
        tickMs: 500,
        heartbeatIntervalMs: 500,
        electionTimeoutMs: 3_000,
        bootstrap: { kind: "static", clusterToken: "alerts", members } as const,
        ...server,
      };
      const metrics = new FakeMetrics({ clientCertificateExpiresAt, ...process });
      this.servers.set(
        name,
        await Server.open({ ...this.world.host(name).boot(log), applierPacing: turns }, options, metrics),
      );
    });
    await this.world.settle(Promise.all(opening));
    await this.world.runFor(10_000);
  }

  get leader(): string {
    return [...this.servers].find(([, server]) => server.status().role === "leader")?.[0] ?? "";
  }

  /** Sends a request through n1, which no scenario kills. Only the metrics show its outcome. */
  send(request: Request, timeoutMs = 5_000): void {
    this.servers
      .get("n1")
      ?.handle(request, { timeoutMs })
      .catch(() => {});
  }

  /** Sends a request as an etcd client does. */
  sendAsEtcd(path: string, body: object): void {
    requestIn(this.world, "client", "ws://n1:7400", { method: "POST", path: `/v3/${path}`, headers: {} }).then(
      (call) => {
        call.write(encodeUtf8(JSON.stringify(body)));
        call.end();
      },
      () => {},
    );
  }

  /** Transfers leadership, as a leader does at shutdown. */
  moveLeader(): void {
    const { leader } = this;
    const [, next] = [...this.servers].find(([name]) => name !== leader)!;
    void this.servers.get(leader)!.handle({ kind: "moveLeader", target: next.status().id }, { timeoutMs: 5_000 });
  }

  put(key: string, bytes = 10): void {
    this.send({ kind: "put", key: encodeUtf8(key), value: new Uint8Array(bytes) });
  }

  kill(name: string): void {
    this.world.host(name).kill("process");
    this.servers.get(name)?.kill();
    this.servers.delete(name);
  }

  /** The health issues as a member sees them. No scenario kills n1. */
  async healthIssues(name: string = "n1"): Promise<readonly HealthIssue[]> {
    const asked = this.servers.get(name)!.handle({ kind: "stats" }, { timeoutMs: 5_000 });
    return asked.then(({ result }) => checkHealth(decodeMemberStats(result as StatsResult)));
  }

  async pages(): Promise<ReadonlyMap<string, string | undefined>> {
    const pages = new Map<string, string | undefined>();
    // For `promtool` time begins at 0.
    const moved = (_: string, series: string, time: string): string =>
      `${series} ${Number(time) - this.#begunAt / 1_000}`;
    for (const name of NAMES) {
      const page = await this.servers.get(name)?.metricsText();
      pages.set(name, page?.replace(/^(quorate_(?:clock|certificate_expiry_timestamp)_seconds\S*) (\S+)$/gm, moved));
    }
    return pages;
  }
}

export async function watched(scenario: Scenario, scrapes: Scrapes = new Scrapes()): Promise<Scrapes> {
  const cluster = new Cluster(scenario.world);
  await cluster.open(scenario);
  cluster.send({ kind: "leaseGrant", id: LEASE, ttl: 60 });
  const seconds = 60 * (scenario.minutes ?? 14);
  for (let second = 0; second < seconds; second += STEP_S) {
    if (second === 120) scenario.cause?.(cluster);
    if (second >= 120) scenario.load?.(cluster, second);
    cluster.put(`k${second % 100}`);
    if (second % 20 === 0) cluster.send({ kind: "leaseKeepAlive", id: LEASE });
    await cluster.world.runFor(1_000 * STEP_S);
    if (second % SCRAPE_S !== 0) continue;
    scrapes.add(await cluster.pages());
    void cluster.healthIssues().then((found) => {
      for (const { id } of found) scrapes.found.add(id);
    });
  }
  for (const name of cluster.servers.keys()) cluster.kill(name);
  return scrapes;
}
