/** Runs the service of Getting started as it is printed, from the npm tarball, and follows Going to production with it. */
import { once } from "node:events";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { request } from "node:http";
import { connect } from "node:net";
import { basename, join } from "node:path";
import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";
import { acquireLock, listBackups, lockStatus } from "../../../src/index.ts";
import { budget } from "../../support/budget.ts";
import { type Running, start, temporaryDir } from "../../support/cli.ts";
import { buildImage } from "../../support/dockerfile.ts";
import { codeBlockAfter, PROBE_PATHS, writeGuideFiles } from "../../support/guide.ts";
import { openClient } from "../../support/node.ts";
import { installPacked, ROOT, run } from "../../support/packages.ts";
import { freeBlock } from "../../support/ports.ts";
import { SIGNALS_TWICE } from "../../support/signals.ts";

const PRODUCTION = readFileSync("docs/guide/production.md", "utf8");
const EMERGENCIES = readFileSync("docs/operations/backup-and-restore.md", "utf8");
const EXAMPLE = "examples/web-service/server.js";
const OTHER_DEPENDENCY = "diff";
const WAIT = { timeout: 90_000, interval: 100 };
const LONG = { timeout: 300_000 };
const project = temporaryDir(afterAll);

beforeAll(async () => {
  await installPacked(project, OTHER_DEPENDENCY);
  writeGuideFiles(project);
});

interface Replica {
  readonly process: Running;
  readonly url: string;
  readonly endpoint: string;
  readonly env?: Readonly<Record<string, string>>;
}

/** Returns a function that starts the replica with this number. All share one discovery and one backup target. */
async function deployment(size: number) {
  const [root, base] = [temporaryDir(), await freeBlock(3 * size)];
  const address = (i: number, offset: number): string => `127.0.0.1:${base + 3 * i + offset}`;
  const backupUrl = `file:${root}/backups`;
  const startReplica = (i: number, { secret = "the first secret", file = "server.mjs" } = {}): Replica => {
    const env = {
      QUORATE_DISCOVERY: Array.from({ length: size }, (_, other) => address(other, 1)).join(),
      QUORATE_BACKUP_URL: backupUrl,
      QUORATE_SECRET: secret,
      QUORATE_DATA_DIR: join(root, String(i)),
      QUORATE_LISTEN_CLIENT_URLS: `ws://${address(i, 0)}`,
      QUORATE_LISTEN_PEER_URLS: `ws://${address(i, 1)}`,
      PORT: String(base + 3 * i + 2),
    };
    const process = start([], { cwd: project, env, program: [...SIGNALS_TWICE, file] });
    return { process, url: `http://${address(i, 2)}`, endpoint: address(i, 0), env };
  };
  return { startReplica, backupUrl };
}

const get = async ({ url }: Replica, path: string, init?: RequestInit): Promise<string> =>
  (await fetch(url + path, init)).text();
/** A paused process accepts the connection, and `fetch` alone would wait until the test times out. */
const probe = (replica: Replica): Promise<string> => get(replica, "/readyz", { signal: AbortSignal.timeout(5_000) });
const deposit = async ({ url }: Replica, id: string): Promise<string> =>
  (await fetch(`${url}/deposits/ada/${id}`, { method: "POST" })).text();
const ready = (replica: Replica) => expect.poll(() => probe(replica), WAIT).toBe("ready\n");

const clientOf = (replicas: readonly Replica[]) => openClient({ endpoints: replicas.map(({ endpoint }) => endpoint) });

/** Fails if no member runs in the replica, or if its thread hangs. */
async function clusterAsSeenBy(replica: Replica): Promise<string> {
  await using client = await clientOf([replica]);
  const { members } = await client.stats();
  const { pending, steps } = members.find(({ autopilot }) => autopilot !== undefined)?.autopilot ?? {};
  return JSON.stringify({
    pending,
    steps: steps?.map(({ action, name }) => `${action} ${name}`),
    members: members.map(({ member: { name, isLearner }, error, now }) => ({
      name,
      isLearner,
      error,
      fsyncP99Us: now?.fsyncP99Us,
    })),
  });
}

/** One line, because CI keeps only the first lines of a failure. The reason alone does not say what the leader waits for. */
async function stateOf(replica: Replica): Promise<string> {
  const reason = await probe(replica).catch(String);
  const cluster = await clusterAsSeenBy(replica).catch(String);
  return `${replica.endpoint}: ${reason} ${cluster} ${replica.process.stderr.slice(-300)}`.replaceAll("\n", " ");
}

async function threeVoters(replicas: readonly Replica[]): Promise<void> {
  try {
    for (const replica of replicas) await ready(replica);
  } catch (cause) {
    const states = await Promise.all(replicas.map(stateOf));
    throw new Error(["a replica is not ready:", ...states].join("\n"), { cause });
  }
  await using client = await clientOf(replicas);
  const tolerance = async () => (await client.stats()).members.map(({ autopilot }) => autopilot?.failureTolerance);
  await expect.poll(tolerance, WAIT).toEqual([1, 1, 1]);
}

test("its test passes", async () => {
  expect(await run(project, process.execPath, "--test", "--test-reporter=tap")).toMatch(/# pass 1\n# fail 0\n/);
});

test("the steps of the guide's Dockerfile make an image of a project with another dependency", {
  ...LONG,
  tags: ["nightly"],
}, async () => {
  const [, link] = /\[Dockerfile\]\((.+?)\)/.exec(PRODUCTION)!;
  const dockerfile = readFileSync(join(project, "node_modules/quorate/docs/guide", link!), "utf8");
  const [root, port] = [temporaryDir(), await freeBlock(3)];
  const local = dockerfile
    .replaceAll(/(?<=[ =])\/(?=app|data|backups)/g, `${root}/`)
    .replace(" -o node -g node", "")
    .replace("127.0.0.1:7400", `127.0.0.1:${port}`)
    .replace("0.0.0.0:7401", `127.0.0.1:${port + 1}`)
    .replace("127.0.0.1:8080", `127.0.0.1:${port + 2}`);
  const { cwd, env, command, healthCheck } = await buildImage(local, project);
  await run(cwd, "node", "--eval", `import("${OTHER_DEPENDENCY}")`);

  const [executable, ...program] = command;
  const variables = { ...env, PORT: String(port + 2), QUORATE_BACKUP_URL: `file:${root}/backups` };
  const container = start([], { cwd, env: variables, executable: executable!, program });
  await expect.poll(() => run(cwd, healthCheck[0]!, ...healthCheck.slice(1)), { ...WAIT, interval: 1_000 }).toBe("");
  expect(await (await fetch(`http://127.0.0.1:${port + 2}/deposits/ada/a`, { method: "POST" })).text()).toBe("1\n");
  expect(await run(cwd, "npx", "quorate", "get", "balances/ada", "--endpoints", env.QUORATE_LISTEN_CLIENT_URLS!)).toBe(
    "balances/ada\n1\n",
  );
  container.kill("SIGTERM");
  expect(await container.ended).toMatchObject({ code: 0 });
});

describe.each([
  { source: "server.mjs", path: (id: string) => `/deposits/ada/${id}` },
  { source: EXAMPLE, path: () => "/balances/ada" },
])("the receipts of $source", ({ source, path }) => {
  async function bank() {
    const file = source === EXAMPLE ? join(ROOT, source) : source;
    const replica = (await deployment(1)).startReplica(0, { file });
    await expect.poll(async () => (await fetch(`${replica.url}/readyz`)).status, WAIT).toBe(200);
    const client = await openClient({ endpoints: replica.endpoint });
    /** Returns the status, and the balance if there is one. */
    const post = async (id: string, amount: number): Promise<string> => {
      const headers = { "idempotency-key": id };
      const response = await fetch(`${replica.url}${path(id)}?amount=${amount}`, { method: "POST", headers });
      return response.ok ? `200 ${/\d+/.exec(await response.text())}` : String(response.status);
    };
    return { client, post };
  }

  test("count two tries that wait for the lock once, reject another request, and need no lock", async () => {
    const { client, post } = await bank();
    const lock = await acquireLock(client, "locks/users/ada");
    const tries = [post("a", 5), post("a", 5)];
    await expect.poll(async () => (await lockStatus(client, "locks/users/ada")).waiters, WAIT).not.toEqual([]);
    await lock[Symbol.asyncDispose]();
    expect(await Promise.all(tries)).toEqual(["200 5", "200 5"]);

    // A full store grants no lock either.
    await using _ = await acquireLock(client, "locks/users/ada");
    expect([await post("a", 5), await post("a", 500)]).toEqual(["200 5", "409"]);
    expect(await client.getText("balances/ada")).toBe("5");
  });

  test("wait longer for a lock than a crashed replica keeps it", () => {
    const code = readFileSync(source === EXAMPLE ? source : join(project, "bank.mjs"), "utf8");
    const [, ttl, timeoutMs] = /withLock\(.*ttl: (\d+), timeoutMs: ([\d_]+)/.exec(code)!;
    // The `ttl` begins again after an election.
    expect(Number(timeoutMs!.replaceAll("_", ""))).toBeGreaterThanOrEqual(2_000 * Number(ttl));
  });
});

test("three replicas answer a request that is open at SIGTERM, and survive a kill", LONG, async () => {
  const { startReplica } = await deployment(3);
  const [first, second, third] = [startReplica(0), startReplica(1), startReplica(2)];
  await threeVoters([first, second, third]);
  expect([await deposit(first, "a"), await deposit(second, "a")]).toEqual(["1\n", "1\n"]);

  // The test holds the lock, so the request stays open until the server has stopped listening.
  const client = await openClient({ endpoints: third.endpoint });
  const lock = await acquireLock(client, "locks/users/ada");
  const open = deposit(first, "open");
  await expect.poll(async () => (await lockStatus(client, "locks/users/ada")).waiters, WAIT).toHaveLength(1);
  first.process.kill("SIGTERM");
  await expect.poll(() => get(first, "/readyz").catch(() => "refused"), WAIT).toBe("refused");
  await lock[Symbol.asyncDispose]();
  expect(await open).toBe("2\n");
  expect(await first.process.ended).toMatchObject({ code: 0 });

  await client.put("flags/bonus", "true");
  // It has read the flag when it is ready.
  const restarted = startReplica(0);
  await threeVoters([restarted, second, third]);
  expect(await deposit(restarted, "b")).toBe("12\n");
  // The bonus is no part of the request, so this repeat is no conflict.
  expect(await deposit(restarted, "a")).toBe("1\n");

  const all = [restarted, second, third];
  const reports = ({ process }: Replica): number => process.stdout.split("accounts: 1\n").length - 1;
  const killed = await vi.waitUntil(() => all.find((replica) => reports(replica) > 0), WAIT);
  const others = all.filter((replica) => replica !== killed);
  const before = others.map(reports);
  killed.process.kill("SIGKILL");
  await expect.poll(() => deposit(others[0]!, "c"), WAIT).toBe("22\n");
  await expect.poll(() => others.map(reports), WAIT).not.toEqual(before);
  const mails = (): string[] =>
    [first, ...all].flatMap(({ process }) => process.stdout.match(/(?<=^mail to ada: your balance is )\d+/gm) ?? []);
  // The kill may repeat a mail.
  await expect.poll(() => new Set(mails()), WAIT).toEqual(new Set(["1", "2", "12", "22"]));
});

test("a replica that waits for its cluster exits with 0 at SIGTERM", async () => {
  const env = {
    PORT: String(await freeBlock(1)),
    QUORATE_LISTEN_PEER_URLS: "ws://127.0.0.1:0",
    QUORATE_DATA_DIR: temporaryDir(),
  };
  const target = join(temporaryDir(), "not-a-directory");
  writeFileSync(target, "");
  const program = [...SIGNALS_TWICE, "server.mjs"];
  const server = start([], { cwd: project, env: { ...env, QUORATE_BACKUP_URL: `file:${target}` }, program });
  await expect.poll(async () => (await fetch(`http://127.0.0.1:${env.PORT}/readyz`)).status, WAIT).toBe(503);
  // Kubernetes must not restart it.
  expect((await fetch(`http://127.0.0.1:${env.PORT}/healthz`)).status).toBe(200);
  server.kill("SIGTERM");
  expect(await server.ended).toMatchObject({ code: 0 });
});

test.for([
  { source: "server.mjs", job: "jobs.mjs", start: "reports.work(async () => {" },
  { source: EXAMPLE, job: EXAMPLE, start: 'log("heartbeat started", { fencingToken });' },
])("$source logs an error of its job, runs the job again, and passes the manifest's probes", async (files) => {
  const dir = join(project, `failing-${basename(files.source)}`);
  mkdirSync(dir);
  writeGuideFiles(dir);
  const code = readFileSync(files.job === EXAMPLE ? join(ROOT, EXAMPLE) : join(dir, files.job), "utf8");
  const failing = code.replace(files.start, `$& console.log("runs"); throw new Error("a bug in the job");`);
  writeFileSync(join(dir, basename(files.job).replace(/\.js$/, ".mjs")), failing);
  const replica = (await deployment(1)).startReplica(0, { file: join(dir, "server.mjs") });
  await replica.process.until(
    ({ stdout, stderr }) => stdout.split("runs\n").length > 2 && stderr.includes("Error: a bug in the job"),
  );
  for (const path of PROBE_PATHS) expect((await fetch(replica.url + path)).status, path).toBe(200);
  replica.process.kill("SIGTERM");
  expect(await replica.process.ended).toMatchObject({ code: 0 });
});

/** Writes a copy of the guide's server with one line replaced, and returns its name. */
function serverWith(name: string, line: RegExp, code: string): string {
  const server = readFileSync(join(project, "server.mjs"), "utf8");
  expect(server).toMatch(line);
  writeFileSync(join(project, name), server.replace(line, code));
  return name;
}

const STOPS = {
  exitOnSignals: () => "server.mjs",
  "the handler of the guide to embedding": () =>
    serverWith(
      "handler.mjs",
      /^node\.exitOnSignals.*/m,
      codeBlockAfter("embedding.md", "### Handle the signals yourself"),
    ),
};

test.for(Object.entries(STOPS))("%s answers an open request, cuts a silent connection, and seals", async ([, file]) => {
  const { startReplica } = await deployment(2);
  const replica = startReplica(0, { file: file() });
  await ready(replica);
  const client = await openClient({ endpoints: replica.endpoint });
  const lock = await acquireLock(client, "locks/users/ada");
  const open = deposit(replica, "a");
  await expect.poll(async () => (await lockStatus(client, "locks/users/ada")).waiters, WAIT).toHaveLength(1);
  const silent = connect(Number(new URL(replica.url).port), "127.0.0.1");
  const closed = once(silent, "close");
  await once(silent, "connect");
  // The server accepts connections in their order, so it has the silent one when it responds on a later one.
  await once(request(`${replica.url}/readyz`, { agent: false }).end(), "response");
  replica.process.kill("SIGTERM");
  await expect.poll(() => get(replica, "/readyz").catch(() => "refused"), WAIT).not.toBe("ready\n");
  await lock[Symbol.asyncDispose]();
  expect(await open).toBe("1\n");
  expect(await replica.process.ended).toMatchObject({ code: 0 });
  await closed;

  const successor = startReplica(1);
  await ready(successor);
  expect(await deposit(successor, "b")).toBe("2\n");
});

test.for([
  { source: "Going to production", path: "/deposits/ada/a" },
  { source: EXAMPLE, path: "/balances/ada" },
])(
  "with the grace of $source, a deposit that waits for a crashed holder's lock outlasts SIGTERM",
  { tags: ["nightly"] },
  async ({ source, path }) => {
    const line = codeBlockAfter("production.md", "## Give a stop enough time");
    const file = source === EXAMPLE ? join(ROOT, source) : serverWith("patient.mjs", /^const defaults.*/m, line);
    const replica = (await deployment(1)).startReplica(0, { file });
    await expect.poll(async () => (await fetch(`${replica.url}/readyz`)).status, WAIT).toBe(200);
    const client = await openClient({ endpoints: replica.endpoint });
    // A crashed holder leaves this key, and nobody renews its lease.
    const { id: lease } = await client.lease.grant(10);
    await client.put(`locks/users/ada/${lease.toString(16)}`, "", { lease });
    const open = fetch(replica.url + path, { method: "POST" });
    await expect.poll(async () => (await lockStatus(client, "locks/users/ada")).waiters, WAIT).toHaveLength(1);
    replica.process.kill("SIGTERM");
    expect((await open).status).toBe(200);
    expect(await replica.process.ended).toMatchObject({ code: 0 });
  },
);

test("the guide's shell commands start three replicas, whose process ids it can kill", {
  ...LONG,
  tags: ["nightly"],
}, async () => {
  const base = await freeBlock(9);
  const commands = codeBlockAfter("getting-started.md", "## Run three replicas")
    .replaceAll(/\b740(\d)\b/g, (_, i) => String(base + Number(i)))
    .replaceAll(/\b808(\d)\b/g, (_, i) => String(base + 5 + Number(i)));
  const script = `${commands} trap 'kill $first $second $third; wait; exit 0' TERM; wait`;
  const shell = start([], { cwd: project, executable: "sh", program: ["-c", script] });
  const at = (i: number) => ({
    process: shell,
    url: `http://127.0.0.1:${base + 6 + i}`,
    endpoint: `127.0.0.1:${base + 2 * i}`,
  });
  await threeVoters([0, 1, 2].map(at));
  shell.kill("SIGTERM");
  // The output ends only when the replicas have exited too.
  expect(await shell.ended).toMatchObject({ code: 0 });
});

test("the line for metrics and the commands for a wrong delete work as printed", LONG, async () => {
  const [line] = /^if \(url === "\/metrics"\).*$/m.exec(PRODUCTION)!;
  const file = serverWith("monitored.mjs", /^async function respond.*$/m, `$&\n${line}`);
  const { startReplica, backupUrl } = await deployment(1);
  const replica = startReplica(0, { file });
  await ready(replica);
  const metrics = await fetch(`${replica.url}/metrics`);
  // Prometheus 3 rejects a response without a type.
  expect(metrics.headers.get("content-type")).toBe("text/plain");
  expect(await metrics.text()).toMatch(/^etcd_server_has_leader 1$.*^# TYPE quorate_client_/ms);

  // No restore reaches a revision from before the first backup.
  await expect.poll(() => listBackups(backupUrl), WAIT).not.toEqual([]);
  const client = await openClient({ endpoints: replica.endpoint });
  const { header } = await client.put("balances/ada", "7");
  await client.delete("balances/", { prefix: true });
  await client.put("balances/bob", "1");

  const [dir, port] = [join(temporaryDir(), "restored"), await freeBlock(1)];
  const [, commands] = /## Only some keys.*?```sh\n(.*?)\n```/s.exec(EMERGENCIES)!;
  const [restore, serve, mirror] = commands!
    .replace(/--to 2026\S+/, `--to ${header.revision}`)
    .replaceAll("/tmp/old-keys", dir)
    .replaceAll("127.0.0.1:7900", `127.0.0.1:${port}`)
    .replaceAll("127.0.0.1:7400", replica.endpoint)
    .split("\n")
    .map((command) => command.replace("npx quorate", "node node_modules/.bin/quorate").replace(/ &$/, ""));
  // As in a container, the commands get the replica's variables.
  const quorate = (line: string): Running =>
    start([], { cwd: project, env: replica.env!, executable: "sh", program: ["-c", `exec ${line}`] });
  // The revision is in the target after the next upload.
  await expect.poll(() => quorate(restore!).ended, { ...WAIT, interval: 1_000 }).toMatchObject({ code: 0 });
  quorate(serve!);
  await expect.poll(async () => (await fetch(`http://127.0.0.1:${port}/readyz`)).status, WAIT).toBe(200);
  expect(await quorate(mirror!).ended).toMatchObject({ code: 0 });
  expect([await client.getText("balances/ada"), await client.getText("balances/bob")]).toEqual(["7", "1"]);
});

test.for(["at once", "one by one"].slice(0, budget(1, 2)))(
  "a new secret loses no deposit if the old replicas stop %s",
  LONG,
  async (how) => {
    const { startReplica } = await deployment(6);
    const old = [0, 1, 2].map((i) => startReplica(i));
    await threeVoters(old);
    const next = [3, 4, 5].map((i) => startReplica(i, { secret: "the second secret" }));
    for (const replica of next)
      await expect.poll(() => get(replica, "/readyz"), WAIT).toContain("wrong cluster secret");

    let balance = 0;
    const stop = async ({ process }: Replica): Promise<void> => {
      process.kill("SIGTERM");
      const { code, stderr } = await process.ended;
      expect(code, stderr).toBe(0);
    };
    for (const replica of old) {
      expect(await deposit(replica, `old-${++balance}`)).toBe(`${balance}\n`);
      if (how === "one by one") await stop(replica);
    }
    if (how === "at once") await Promise.all(old.map(stop));

    await threeVoters(next);
    expect(await deposit(next[0]!, "old-1")).toBe("1\n");
    for (const replica of next) expect(await deposit(replica, `new-${++balance}`)).toBe(`${balance}\n`);
  },
);
