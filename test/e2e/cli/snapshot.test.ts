/** Backup and restore with real processes, using the commands of docs/operations/backup-and-restore.md. */
import { execFileSync, spawnSync } from "node:child_process";
import { existsSync, lstatSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { PassThrough } from "node:stream";
import { expect, onTestFinished, test } from "vitest";
import { ProgressBar } from "../../../src/cli/output/progress.ts";
import { humanBytes } from "../../../src/cli/output/responses.ts";
import { connect } from "../../../src/embed/connect.ts";
import { listBackups, Node } from "../../../src/index.ts";
import { MAIN, quorate, start, startCluster, temporaryDir } from "../../support/cli.ts";
import { openClient, openNode } from "../../support/node.ts";
import { freeBlock } from "../../support/ports.ts";

const PAGE = readFileSync("docs/operations/backup-and-restore.md", "utf8").replaceAll(/ \\\n +/g, " ");
/** The commands in the guide's code blocks from this heading on, without `quorate`. */
const commandsFrom = (heading: string): string[][] =>
  [...PAGE.split(`## ${heading}\n`)[1]!.matchAll(/^(?:env -i \S+ )?(?:npx )?quorate (.+?)(?: &)?$/gm)].map(([, line]) =>
    line!.split(" "),
  );

test.each([
  ["seals its last write", 0],
  ["fails if the target does not take its last write", 1],
])("a single server with a backup URL has the autopilot, and at SIGTERM it %s", async (_, code) => {
  const cwd = temporaryDir();
  const url = `file:${cwd}/target`;
  const flags = ["--listen-client-urls", "ws://127.0.0.1:0", "--backup-url", url, "--backup-interval", "1h"];
  const server = start(["server", "--json", ...flags], { cwd });
  onTestFinished(() => server.kill("SIGKILL"));
  await server.until(({ stdout }) => stdout.includes('"ready"'));
  await expect.poll(() => listBackups(url), { timeout: 60_000 }).toHaveLength(2);
  const ready = JSON.parse(server.stdout.trim().split("\n").at(-1)!);
  expect(ready).toMatchObject({ name: "default", role: "voter", dir: expect.stringMatching(/quorate-data.default$/) });
  const client = await openClient({ endpoints: ready.clientUrl });
  const { revision } = (await client.put("key", "last")).header;
  // A later release has taken the target over, so the stop does not wait for it.
  const marker = join(cwd, "target/generations/1");
  if (code !== 0) writeFileSync(marker, readFileSync(marker, "utf8").replace('"version":2', '"version":3'));
  server.kill("SIGTERM");
  const { stderr, code: actual } = await server.ended;
  expect([actual, stderr.includes("BACKUP_INCOMPLETE")]).toEqual([code, code !== 0]);
  const newest = code === 0 ? { revision, isSealed: true } : { revision: revision - 1, isSealed: false };
  expect((await listBackups(url))[0]).toMatchObject(newest);
});

test("a server with a peer address and a backup URL needs --autopilot", async () => {
  const cwd = temporaryDir();
  const flags = ["--listen-peer-urls", "ws://127.0.0.1:0", "--backup-url", `file:${cwd}/target`];
  const stderr = expect.stringMatching(/BAD_CONFIG.*--backup-url.*--autopilot.*snapshot save/);
  expect(await quorate(["server", ...flags], { cwd })).toMatchObject({ code: 128, stderr });
  expect(readdirSync(cwd)).toEqual([]);
});

test("automatic backups are listed, inspected and restored by their URL", async () => {
  const cwd = temporaryDir();
  const url = `file:${join(cwd, "backups")}`;
  const first = await openNode({ dir: join(cwd, "first"), backup: { url } });
  await expect.poll(() => listBackups(url), { timeout: 60_000 }).toHaveLength(2);
  const { revision } = (await first.client().put("key", "kept")).header;
  await first.close();
  const table = await quorate(["snapshot", "list", url, "-w", "table"]);
  expect(table.stdout).toContain(`${url}/`);
  expect(table.stderr).not.toContain("no backups");
  const [newest] = JSON.parse((await quorate(["snapshot", "list", url, "-w", "json"])).stdout);
  expect(newest).toMatchObject({ revision, sealed: true });
  const status = await quorate(["snapshot", "status", newest.url, "-w", "json"]);
  expect(JSON.parse(status.stdout)).toMatchObject({ revision });
  // A part of a snapshot of the newest state.
  const part = newest.url
    .slice(url.length + 1)
    .replace(/-a\d+-b\d+/, "")
    .replace(/\.log$/, ".snap");
  writeFileSync(join(cwd, "backups", part), "a part");
  const restore = await quorate(["snapshot", "restore", url, "--data-dir", "restored"], { cwd });
  expect(restore).toMatchObject({ code: 0, stderr: expect.stringContaining(`skipped: ${part} is corrupt\n`) });
  const restored = await openNode({ dir: join(cwd, "restored") });
  expect((await restored.client().get("key")).kvs[0]?.text()).toBe("kept");
});

test("the guide's recipe brings deleted keys back into a running replica, and keeps its later writes", async () => {
  const cwd = temporaryDir();
  const url = `file:${join(cwd, "backups")}`;
  const live = await openNode({ dir: join(cwd, "data"), backup: { url, intervalMs: 1_000 } });
  const client = live.client();
  await expect.poll(() => listBackups(url), { timeout: 60_000 }).toHaveLength(2);
  const { revision } = await client.put("shop/1", "kept");
  await client.delete("shop/1");
  const later = await client.put("shop/2", "later");
  await expect.poll(async () => (await listBackups(url))[0]?.revision, { timeout: 60_000 }).toBe(later.revision);
  const port = await freeBlock(1);
  const [restore, serve, mirror] = commandsFrom("Only some keys").map((words) =>
    words.map((word) =>
      word
        .replace('"$QUORATE_BACKUP_URL"', url)
        .replace(/^\/tmp\//, "")
        .replace("balances/", "shop/")
        .replace(/^2026-.*/, `${revision}`)
        .replace(/:7900$/, `:${port}`)
        .replace(/^127.0.0.1:7400$/, live.clientUrl!),
    ),
  );

  expect(await quorate(restore!, { cwd })).toMatchObject({ code: 0 });
  const server = start([...serve!, "--json"], { cwd });
  onTestFinished(() => server.kill("SIGKILL"));
  await server.until(({ stdout }) => stdout.includes('"ready"'));
  expect(await quorate(mirror!, { cwd })).toMatchObject({ code: 0 });
  expect((await client.get("shop/", { prefix: true })).kvs.map((kv) => kv.text())).toEqual(["kept", "later"]);
});

test("restore --to goes back to a revision or a time, and begins above all revisions in the target", async () => {
  const cwd = temporaryDir();
  const url = `file:${join(cwd, "backups")}`;
  const first = await openNode({ dir: join(cwd, "first"), backup: { url, intervalMs: 3_600_000 } });
  await expect.poll(async () => (await listBackups(url)).length, { timeout: 60_000 }).toBe(2);
  const { revision } = (await first.client().put("key", "kept")).header;
  await first.client().delete("key");
  await first.close();
  const restore = (dir: string, to: string) =>
    quorate(["snapshot", "restore", url, "--data-dir", dir, "--to", to], { cwd });
  const now = new Date().toISOString();
  expect((await restore("now", now)).stderr).toMatch(
    new RegExp(`source: revision ${revision + 1},.*may be missing`, "s"),
  );
  expect((await restore("future", "2999-01-01T00:00:00Z")).stderr).toContain("in the future");
  // As if a clock that was far ahead had begun a later generation.
  const known = 2 ** 50;
  writeFileSync(join(cwd, `backups/backups/g9-t1-i2-r${known}-${Date.now() + 3_600_000}-a1-b0.log`), "");

  expect((await restore("restored", `${revision}`)).stderr).toContain(`source: revision ${revision},`);
  const { kvs, header } = await (await openNode({ dir: join(cwd, "restored") })).client().get("key");
  expect([kvs[0]?.text(), header.revision > known]).toEqual(["kept", true]);
  expect((await restore("gap", now)).stderr).toContain(`The nearest state before it is \`--to ${revision + 1}\``);
  expect((await restore("early", "2020-01-01T00:00:00Z")).stderr).toContain("do not go back that far");
});

test("a snapshot saved under load is inspected, restored as three members, and has all acknowledged writes", {
  tags: ["nightly"],
}, async () => {
  const dir = temporaryDir();
  const { launcher, endpoints } = await startCluster(join(dir, "old"));
  const client = await openClient({ endpoints: endpoints.split(",") });
  const { id: lease } = await client.lease.grant(3_000);
  await client.put("leased", "1", { lease });

  // Each writer has its own keys. Writes acknowledged before the save must be in the snapshot.
  let stopped = false;
  const acknowledged: number[] = [];
  const writers = Array.from({ length: 10 }, async (_, w) => {
    for (let n = 0; !stopped; n++) {
      await client.put(`load/${w}/${n}`, `${"x".repeat(500)}${n}`, { timeoutMs: 20_000 });
      acknowledged[w] = n;
    }
  });
  while (acknowledged.length < 10 || acknowledged.some((n) => n < 20)) await new Promise((r) => setImmediate(r));

  const members = await client.members.list();
  const leader = (await client.status(endpoints.split(",")[0]!)).leader;
  const leaderUrl = members.members.find(({ id }) => id === leader)!.clientUrls[0]!.replace("ws://", "");
  const run = (words: readonly string[]) =>
    quorate(
      words.map((word) => word.replace("127.0.0.1:7400", leaderUrl)),
      { cwd: dir },
    );
  const [saveWords, statusWords, restoreWords, clusterWords, oneWords, aloneWords] = commandsFrom("Save a snapshot");
  const before = [...acknowledged];
  const saved = await run(saveWords!);
  expect(saved).toMatchObject({ code: 0, stderr: "" });
  expect(saved.stdout).toMatch(/^Snapshot saved at backup\.snap\nServer version \d+\.\d+\.\d+(-dev)?(\+[\w.]+)?\n$/);
  stopped = true;
  await Promise.all(writers);

  const table = await run(statusWords!);
  expect(table.stdout).toMatch(/^\+-.*\n\| +HASH +\| +REVISION +\| +TOTAL KEYS +\| +TOTAL SIZE +\| +VERSION +\|/);
  const json = JSON.parse((await run(["snapshot", "status", "backup.snap", "-w", "json"])).stdout) as {
    hash: number;
    revision: number;
    totalKey: number;
    totalSize: number;
    version: string;
  };
  expect(Object.keys(json)).toEqual(["hash", "revision", "totalKey", "totalSize", "version"]);
  expect(json.totalSize).toBe(readFileSync(join(dir, "backup.snap")).length);
  expect((await run(["snapshot", "status", "backup.snap"])).stdout).toBe(
    `${json.hash.toString(16)}, ${json.revision}, ${json.totalKey}, ${humanBytes(json.totalSize)}, ${json.version}\n`,
  );
  const then = await client.get("", { prefix: true, revision: json.revision, timeoutMs: 20_000 });
  const after = await client.get("", { prefix: true, timeoutMs: 20_000 });
  expect(after.header.revision).toBeGreaterThan(json.revision);
  for (const [w, n] of before.entries()) {
    expect(then.kvs.some((kv) => kv.keyText() === `load/${w}/${n}`)).toBe(true);
  }
  launcher.kill("SIGTERM");
  await launcher.ended;

  // The old cluster token is rejected, and nothing is created.
  const base = await freeBlock(6);
  const config = (clusterToken: string): string =>
    JSON.stringify({
      clusterToken,
      dir: "restored",
      members: ["n1", "n2", "n3"].map((name, i) => ({
        name,
        clientUrl: `ws://127.0.0.1:${base + 2 * i}`,
        peerUrl: `ws://127.0.0.1:${base + 2 * i + 1}`,
      })),
    });
  writeFileSync(join(dir, "restored.config.json"), config("quorate-cluster"));
  const sameIds = await run(restoreWords!);
  expect(sameIds).toMatchObject({ code: 128, stdout: "" });
  expect(sameIds.stderr).toMatch(/^Error: .*choose another cluster token.*\n$/);
  expect(existsSync(join(dir, "restored"))).toBe(false);

  writeFileSync(join(dir, "restored.config.json"), config("second"));
  const restored = await run(restoreWords!);
  expect(restored).toMatchObject({ code: 0, stdout: "" });
  expect(restored.stderr.trimEnd().split("\n")).toHaveLength(3);
  expect(readdirSync(join(dir, "restored"))).toEqual(["n1", "n2", "n3"]);
  const twice = await run(restoreWords!);
  expect(twice).toMatchObject({ code: 1, stderr: expect.stringMatching(/^Error: .*not empty.*\n$/) });

  const again = start([...clusterWords!, "--json"], { cwd: dir });
  await again.until(({ stdout }) => stdout.includes("\n"));
  const urls = [0, 1, 2].map((i) => `127.0.0.1:${base + 2 * i}`);
  const anew = await openClient({ endpoints: urls });
  const found = await anew.get("", { prefix: true, timeoutMs: 20_000 });
  expect(found.kvs).toEqual(then.kvs);
  expect(found.header.revision).toBeGreaterThan((Date.now() - 3_600_000 - Date.UTC(2026, 0)) * 100);
  expect(found.header.revision).toBeLessThan(1e14);
  expect(found.header.revision).toBeGreaterThan(after.header.revision);
  const { ttl, grantedTtl } = await anew.lease.timeToLive(lease);
  expect(grantedTtl).toBe(3_000);
  expect(ttl).toBeGreaterThan(2_900);
  await using watch = anew.watch("load/", { prefix: true, startRevision: json.revision });
  await expect(watch.next()).rejects.toMatchObject({ code: "COMPACTED" });
  const written = await anew.put("after", "1", { timeoutMs: 20_000 });
  expect(written.revision).toBe(found.header.revision + 1);
  // A linearizable read makes each member catch up before it reports its hash.
  const hashes: number[] = [];
  for (const url of urls) {
    await using own = await connect({ endpoints: [url] });
    await own.get("after", { timeoutMs: 20_000 });
    hashes.push((await own.hashKv(url, { revision: written.revision })).hash);
  }
  expect(new Set(hashes).size).toBe(1);

  // The guide's other two commands.
  expect(await run(oneWords!)).toMatchObject({ code: 0 });
  expect(await run(aloneWords!)).toMatchObject({ code: 0 });
  expect(readdirSync(join(dir, "data", "n1"))).toEqual(["lock", "state-1", "tail", "wal"]);
  expect(readdirSync(join(dir, "data", "alone"))).toEqual(["lock", "state-1", "tail", "wal"]);
});

test("failures give a specific error and etcdctl's exit code, and change nothing", async () => {
  const dir = temporaryDir();
  const port = await freeBlock(1);
  const away = await quorate(
    ["snapshot", "save", "a.snap", "--endpoints", `127.0.0.1:${port}`, "--dial-timeout", "500ms"],
    { cwd: dir },
  );
  expect(away).toMatchObject({ code: 5, stdout: "" });
  expect(away.stderr).toMatch(/^Error: .*\n$/);
  writeFileSync(join(dir, "foreign.snap"), "no snapshot at all");
  for (const words of [
    ["status", "foreign.snap"],
    ["restore", "foreign.snap", "--data-dir", "new"],
  ]) {
    const ran = await quorate(["snapshot", ...words], { cwd: dir });
    expect(ran).toEqual({
      code: 1,
      stdout: "",
      stderr: "Error: quorate: the snapshot cannot be used: it is not a quorate snapshot\n",
    });
  }
  expect(readdirSync(dir)).toEqual(["foreign.snap"]);
});

test("saving replaces no pipe or device, and does not modify the target of a link", async () => {
  const dir = temporaryDir();
  const node = await openNode();
  const save = (file: string) => quorate(["snapshot", "save", file, "--endpoints", node.clientUrl!], { cwd: dir });

  execFileSync("mkfifo", [join(dir, "pipe")]);
  expect(await save("pipe")).toEqual({
    code: 5,
    stdout: "",
    stderr: "Error: quorate: writing pipe failed: it is not a regular file\n",
  });
  expect(lstatSync(join(dir, "pipe")).isFIFO()).toBe(true);

  writeFileSync(join(dir, "monday.snap"), "old");
  symlinkSync("monday.snap", join(dir, "latest.snap"));
  expect((await save("latest.snap")).code).toBe(0);
  expect(readFileSync(join(dir, "monday.snap"), "utf8")).toBe("old");
  expect((await quorate(["snapshot", "status", "latest.snap"], { cwd: dir })).code).toBe(0);
  expect(readdirSync(dir).toSorted()).toEqual(["latest.snap", "monday.snap", "pipe"]);
});

test.each([true, false])("the progress bar shows its last state only on a terminal: %s", (isTTY) => {
  const stream = Object.assign(new PassThrough(), { isTTY, columns: 80 });
  const bar = new ProgressBar((value) => `${value} kB`, stream);
  bar.show(0, 50);
  bar.show(12, 60);
  bar.end();
  const text = String(stream.read(stream.readableLength) ?? "");
  if (isTTY) expect(text).toMatch(/12 kB \/ 60 kB \[-{6}>_{24}\] 20% \d+s.*\n$/);
  else expect(text).toBe("");
});

/** Runs a command in a mount namespace in which `dir` is read-only. */
const readOnly = (dir: string, ...command: readonly string[]): readonly string[] => [
  ...["-rm", "sh", "-c", 'mount --bind "$0" "$0" && mount -o remount,ro,bind "$0" && exec "$@"', dir],
  ...command,
];

const canMount = spawnSync("unshare", [...readOnly(tmpdir(), "true")]).status === 0;

test.skipIf(!canMount).each(["data", "."])(
  "the error for a new directory on a read-only disk names it, and advises no copy: %s (needs unshare)",
  (name) => {
    const root = temporaryDir();
    const dir = join(root, name);
    const server = [process.execPath, MAIN, "server", "--dir", dir];
    const { stderr } = spawnSync("unshare", [...readOnly(root, ...server)], { encoding: "utf8" });
    expect(stderr).toContain(`cannot create the data directory ${dir}: its file system is mounted read-only. Mount a`);
    expect(stderr).not.toContain("Copy");
  },
);

test.skipIf(!canMount)(
  "the error for a read-only directory advises copying it before saving a snapshot (needs unshare)",
  async () => {
    const root = temporaryDir();
    const dir = join(root, "data");
    const node = await Node.open({ dir });
    await node.client().put("a", "1");
    await node.close();
    const file = join(root, "rescue.snap");
    const save = [process.execPath, MAIN, "snapshot", "save", file, "--data-dir"];
    const refused = spawnSync("unshare", [...readOnly(dir, ...save, dir)], { encoding: "utf8" });
    expect(refused.stderr).toMatch(/read-only.*Copy the directory to another disk, and use the copy/);
    expect(refused.status).toBe(6);
    const copy = join(root, "copy");
    expect(spawnSync("unshare", [...readOnly(dir, "cp", "-a", dir, copy)]).status).toBe(0);
    expect(spawnSync(save[0]!, [...save.slice(1), copy], { encoding: "utf8" })).toMatchObject({ status: 0 });
    expect(existsSync(file)).toBe(true);
  },
);
