/**
 * One run of etcd's robustness suite: its traffic and its validators (main.go), against real members under the faults of
 * `npm run jepsen`.
 */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { appendFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { formatId } from "../../../src/base/ids.ts";
import { prng } from "../../../src/base/prng.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { NodeClock } from "../../../src/platform/node/clock.ts";
import type { Entry } from "../../../src/raft/entry.ts";
import type { Command } from "../../../src/state-machine/command.ts";
import { decodeEntry } from "../../../src/state-machine/entry-codec.ts";
import { built } from "../../support/build.ts";
import { endTogether } from "../../support/etcd-cluster.ts";
import { Nemesis } from "../framework/nemesis.ts";
import { allowed, customFaults, JEPSEN_FAULTS, MEMBER_FLAGS } from "../jepsen/jepsen.ts";
import { ProcessCluster } from "../jepsen/process-cluster.ts";
import { WalArchive } from "./wal-archive.ts";

export interface SuiteOptions {
  /** The built main.go. */
  readonly driver: string;
  readonly traffic: "etcd" | "kubernetes";
  /** Three voters and a standby, instead of three fixed members. */
  readonly autopilot: boolean;
  /** Seeds the faults. The traffic has no seed. */
  readonly seed: number;
  /** For how long the nemesis begins new faults. */
  readonly faultsMs: number;
  /** Gets the members' data, a log of the faults, and the clients' histories if a check fails. */
  readonly dir: string;
  /** Hides one watch event from the validators. */
  readonly withholdEvent?: boolean;
}

export interface SuiteResult {
  /** "Success", or the failure. Empty if the validator has skipped the check. */
  readonly checks: Readonly<Record<"assumptions" | "linearization" | "watch" | "serializable", string>>;
  readonly counts: Readonly<Record<string, number>>;
  readonly faults: readonly string[];
}

/** The last line of main.go. */
interface DriverResult extends Omit<SuiteResult, "faults"> {
  readonly linearizableReads: readonly { readonly member: string; readonly unixMs: number }[];
}

/** The commands that etcd's model knows. The others change no key. */
const MODELLED: readonly Command["kind"][] = ["put", "deleteRange", "txn", "compact", "leaseGrant", "leaseRevoke"];
/** Only ends a hang. */
const SETTLE_MS = 120_000;

export async function runSuite(options: SuiteOptions): Promise<SuiteResult> {
  const { autopilot, seed, dir } = options;
  const clock = new NodeClock();
  const data = join(dir, "members");
  const note = (...words: readonly unknown[]): void =>
    appendFileSync(join(dir, "log"), `${new Date().toISOString()} ${words.join(" ")}\n`);
  // The model must know each compaction, so only the traffic compacts.
  const wanted = JEPSEN_FAULTS.filter((kind) => kind !== "compaction");
  const nodes = autopilot ? 4 : 3;
  const { kinds, faketime, smallDisks } = allowed(wanted, data, { nodes, autopilot });
  const cluster = new ProcessCluster({
    nodes,
    autopilot,
    dir: data,
    main: join(built(), "cli/main.js"),
    clock,
    random: prng(seed),
    note,
    onRole() {},
    onHealth() {},
    smallDisks,
    faketime,
    flags: [...MEMBER_FLAGS, "--auto-compaction-retention", "0"],
  });
  const nemesis = new Nemesis({
    clock,
    random: prng(~seed >>> 0),
    controls: cluster,
    kinds,
    custom: customFaults(cluster),
    meanPauseMs: 500,
    onFault: ({ fault, phase, detail }) => note(fault, phase, detail),
  });
  const requireConverged = async (): Promise<void> => {
    const converged = await cluster.until(() => cluster.converged || cluster.failures.length > 0, SETTLE_MS);
    assert.deepEqual(cluster.failures, []);
    assert(converged, "the cluster has not converged");
  };

  using archive = new WalArchive(data);
  try {
    await cluster.open();
    await requireConverged();
    using driver = startDriver(options, cluster.clientUrls());
    assert.equal(await driver.read(), "started");
    assert(await cluster.forceSnapshot(SETTLE_MS), "no member has installed a snapshot");
    note("faults begin");
    nemesis.start();
    await sleep(clock, options.faultsMs);
    await nemesis.stop();
    note("faults end");
    driver.write("finish");
    assert.equal(await driver.read(), "finished");
    note("traffic ends");
    // A member records its commit index only with later entries.
    assert(await cluster.appendEntries(1, SETTLE_MS), "the cluster accepts no write");
    await requireConverged();
    assert.deepEqual(cluster.hashes.verdict(), { verdict: "ok" });
    await cluster.close();

    const entries = await archive.committed();
    note("validation begins");
    const commands = commandsAsJson(entries);
    writeFileSync(join(dir, "commands.json"), commands);
    driver.write(commands);
    const { checks, counts, linearizableReads } = JSON.parse(await driver.read()) as DriverResult;
    note("validation ends", JSON.stringify(checks));
    for (const { member, unixMs } of linearizableReads) cluster.countRead(formatId(BigInt(member)), unixMs);
    const ownCounts = {
      snapshots: cluster.counters.get("snapshot install"),
      membershipChanges: entries.filter(({ kind }) => kind === "confChange").length,
      readsAtFollowers: cluster.counters.get("read at a follower"),
      readsAtLearners: cluster.counters.get("read at a learner"),
    };
    return { checks, counts: { ...counts, ...ownCounts }, faults: [...nemesis.counts.keys()] };
  } finally {
    await cluster.close();
  }
}

function startDriver({ driver, traffic, dir, withholdEvent = false }: SuiteOptions, urls: readonly string[]) {
  const endpoints = urls.map((url) => new URL(url).host).join();
  const args = [`-traffic=${traffic}`, `-endpoints=${endpoints}`, `-report=${join(dir, "clients")}`];
  const child = spawn(driver, [...args, `-withhold-event=${withholdEvent}`]);
  endTogether(child);
  child.stderr.on("data", (text) => appendFileSync(join(dir, "log"), text));
  child.stdin.on("error", () => {}); // The next `read` reports the exit.
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  return {
    read: async (): Promise<string> => (await lines.next()).value ?? assert.fail(`main.go has failed: see ${dir}/log`),
    write: (line: string): void => void child.stdin.write(`${line}\n`),
    [Symbol.dispose]: (): void => void child.kill("SIGKILL"),
  };
}

/** In the form that commands.go reads. */
function commandsAsJson(entries: readonly Entry[]): string {
  const commands = entries
    .filter(({ kind, data }) => kind === "normal" && data.length > 0)
    .flatMap(({ data }) => decodeEntry(new Uint8Array(data)))
    .map(({ command }) => command)
    .filter(({ kind }) => MODELLED.includes(kind));
  return JSON.stringify(commands, (_, value: unknown) => {
    if (value instanceof Uint8Array) return new TextDecoder().decode(value);
    return typeof value === "bigint" ? String(value) : value;
  });
}
