/**
 * Unmodified third-party etcd clients against one quorate member. Each program must print the same as on etcd 3.7.5
 * (`expected/`, written by `node test/compat/etcd-clients/run.ts --etcd BINARY --record`). A program is skipped if
 * its tool is missing or its package registry is unreachable, or fails with `QUORATE_REQUIRE_CLIENTS=1`. jetcd and
 * Patroni run only through `node test/compat/etcd-clients/run.ts`.
 */
import { spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { expect, onTestFinished, type TestContext, test } from "vitest";
import {
  acquireLock,
  acquireReadLock,
  acquireSemaphore,
  type Client,
  type SharedLockHandle,
  tryAcquireLock,
  withLock,
} from "../../../src/index.ts";
import { EtcdCluster, endTogether, QUORATE } from "../../support/etcd-cluster.ts";
import { buildGo, expectedFile, hasTool, PROGRAMS, transcript, Unreachable } from "../../support/etcd-programs.ts";
import { openClient } from "../../support/node.ts";

const isRequired = process.env.QUORATE_REQUIRE_CLIENTS === "1";

function skipIfUnreachable(error: unknown, skip: TestContext["skip"]): never {
  if (isRequired || !(error instanceof Unreachable)) throw error;
  return skip(error.message);
}

for (const program of PROGRAMS.filter(({ inCi }) => inCi)) {
  // The first run downloads the clients for Python, and Go compiles gRPC for minutes.
  test.skipIf(!isRequired && !hasTool(program))(
    `${program.name} prints what it prints on etcd (needs ${program.tool})`,
    { timeout: 600_000, concurrent: true, tags: program.tool === "node" ? [] : ["nightly"] },
    async ({ skip }) => {
      const printed = await transcript(program, QUORATE).catch((error: unknown) => skipIfUnreachable(error, skip));
      expect(printed).toBe(readFileSync(expectedFile(program), "utf8"));
    },
  );
}

/** Starts a `concurrency.Mutex` in a Go process. The returned function resolves when a command has finished. */
function goMutex(endpoint: string, name: string): (command: "lock" | "try" | "unlock") => Promise<string> {
  const env = { ...process.env, ETCD_ENDPOINTS: endpoint };
  const child = spawn(buildGo("."), ["contender", name], { env, stdio: ["pipe", "pipe", "inherit"] });
  endTogether(child);
  onTestFinished(() => void child.kill("SIGKILL"));
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  return async (command) => {
    child.stdin.write(`${command}\n`);
    return (await lines.next()).value!;
  };
}

async function takeTurns(client: Client, go: ReturnType<typeof goMutex>): Promise<void> {
  const options = { ttl: 60 };
  const queued = async (length: number): Promise<void> => {
    while ((await client.get("jobs/", { prefix: true, countOnly: true })).count < length);
  };
  const kinds: Record<string, () => Promise<SharedLockHandle<unknown>[]>> = {
    lock: async () => [await acquireLock(client, "jobs", options)],
    names: async () => [await acquireLock(client, ["other", "jobs"], options)],
    readers: () => Promise.all([1, 2].map(() => acquireReadLock(client, "jobs", options))),
    semaphore: () => Promise.all([1, 2].map(() => acquireSemaphore(client, "jobs", 3, options))),
  };
  for (const [kind, acquire] of Object.entries(kinds)) {
    const turns: string[] = [];
    const taking = <T>(who: string, turn: Promise<T>): Promise<T> => turn.finally(() => turns.push(who));
    await go("lock");
    expect(await tryAcquireLock(client, "jobs", options)).toBeUndefined();
    const waiting = taking(kind, acquire());
    const keys = kind === "lock" || kind === "names" ? 1 : 2;
    await queued(1 + keys);
    turns.push("Go unlocks");
    await go("unlock");
    const holders = await waiting;
    expect(await go("try")).toBe("mutex: Locked by another session");

    const goToken = taking("Go", go("lock"));
    await queued(keys + 1);
    const lastToken = taking(
      "withLock",
      withLock(client, "jobs", ({ fencingToken }) => fencingToken, options),
    );
    await queued(keys + 2);
    // Go waits for the newest key first, so release that one first.
    for (const holder of holders.sort((a, b) => b.token - a.token)) {
      await client.put("tick", "");
      turns.push("release");
      expect(await holder.release()).toBe(true);
    }
    expect(Number(await goToken)).toBeGreaterThan(holders[0]!.token);
    turns.push("Go unlocks");
    await go("unlock");
    expect(await lastToken).toBeGreaterThan(Number(await goToken));
    expect(turns).toEqual(["Go unlocks", kind, ...holders.map(() => "release"), "Go", "Go unlocks", "withLock"]);
  }
  expect((await client.get("jobs/", { prefix: true })).kvs).toEqual([]);
}

test.skipIf(!isRequired && !hasTool({ tool: "go" }))(
  "Go's Mutex takes turns with locks, read locks and semaphores, in FIFO order (needs go)",
  { tags: ["nightly"], timeout: 600_000 },
  async ({ skip }) => {
    try {
      buildGo(".");
    } catch (error) {
      skipIfUnreachable(error, skip);
    }
    const { ETCD_BIN } = process.env;
    for (const binary of ETCD_BIN === undefined ? [QUORATE] : [QUORATE, ETCD_BIN]) {
      await using cluster = await EtcdCluster.start(binary);
      const endpoint = cluster.endpoints[0]!;
      const client = await openClient({ endpoints: [`${binary === QUORATE ? "ws" : "http"}://${endpoint}`] });
      await takeTurns(client, goMutex(endpoint, "jobs"));
    }
  },
);
