/** `quorate server` with the variables and the files that a set-up for etcd brings along. */
import { existsSync, mkdirSync, readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { Node, snapshotStatus } from "../../../src/index.ts";
import { quorate, start, startCluster, temporaryDir } from "../../support/cli.ts";
import { openClient, openNode } from "../../support/node.ts";
import { freeBlock } from "../../support/ports.ts";

const SERVER = ["server", "--json", "--listen-client-urls", "ws://127.0.0.1:0"];
type Env = Readonly<Record<string, string>>;

/** Resolves with the line of `--json` that says "ready". */
async function serve(cwd: string, env: Env, ...flags: readonly string[]) {
  const running = start([...SERVER, ...flags], { cwd, env });
  await running.until(({ stdout }) => /"ready".*\n/.test(stdout));
  return JSON.parse(running.stdout.trim().split("\n").at(-1)!) as { dir: string; clientUrl: string };
}

test.for(["ETCD_DATA_DIR", "QUORATE_DATA_DIR", "QUORATE_DIR"])("%s is the data directory", async (name) => {
  const [cwd, dir] = [temporaryDir(), temporaryDir()];
  expect(await serve(cwd, { [name]: dir })).toMatchObject({ dir });
  expect(readdirSync(cwd)).toEqual([]);
});

test("a variable does not lead a member away from the data in its default directory, unlike a flag", async () => {
  const cwd = temporaryDir();
  await (await Node.open({ dir: join(cwd, "quorate-data/default") })).close();
  const envs: readonly Env[] = [
    { ETCD_DATA_DIR: "volume" },
    { QUORATE_DATA_DIR: "volume" },
    { ETCD_NAME: "n1" },
    { QUORATE_DIR: "quorate-data/default", QUORATE_DATA_DIR: "volume" },
  ];
  for (const env of envs) {
    const stderr = expect.stringContaining(Object.keys(env).join(" and "));
    expect(await quorate(SERVER, { cwd, env })).toMatchObject({ code: 128, stderr });
  }
  expect([readdirSync(cwd), readdirSync(join(cwd, "quorate-data"))]).toEqual([["quorate-data"], ["default"]]);
  expect((await serve(cwd, { ETCD_DATA_DIR: "volume" }, "--data-dir", "chosen")).dir).toMatch(/chosen$/);
});

test("nor does QUORATE_DATA_DIR move a local cluster", async () => {
  const cwd = temporaryDir();
  await startCluster(join(cwd, "quorate-data"), "--nodes", "1");
  const ran = await quorate(["cluster", "--base-port", "0"], { cwd, env: { QUORATE_DATA_DIR: "volume" } });
  expect(ran).toMatchObject({ code: 128, stderr: expect.stringContaining("with QUORATE_DATA_DIR") });
});

test.for(["alone", "with the printed command"])("the variables of `member add` join the cluster: %s", async (how) => {
  const first = await openNode({ name: "n1", listenPeerUrl: "ws://127.0.0.1:0" });
  const { header } = await first.client().put("a", "1");
  const peerUrl = `ws://127.0.0.1:${await freeBlock(1)}`;
  const added = await quorate(["member", "add", "n 2", "--peer-urls", peerUrl, "--endpoints", first.clientUrl!]);
  expect(added.stderr).toContain("--name 'n 2' --join");
  const env = Object.fromEntries([...added.stdout.matchAll(/^(ETCD_\w+)="(.*)"$/gm)].map((match) => match.slice(1)));
  const flags = how === "alone" ? [] : ["--join", first.clientUrl!, "--listen-peer-urls", peerUrl];
  const { clientUrl } = await serve(temporaryDir(), env, ...flags);
  const read = await (await openClient({ endpoints: clientUrl })).get("a");
  expect(read).toMatchObject({ count: 1, header: { clusterId: header.clusterId } });
});

test.for([{ ETCD_INITIAL_CLUSTER_STATE: "existing" }, { ETCD_WAL_DIR: "wal" }] as readonly Env[])(
  "%o is refused by name, and creates nothing",
  async (env) => {
    const cwd = temporaryDir();
    const stderr = expect.stringContaining(Object.keys(env)[0]!);
    expect(await quorate(SERVER, { cwd, env })).toMatchObject({ code: 128, stderr });
    expect(readdirSync(cwd)).toEqual([]);
  },
);

/** Gives a directory the names that etcd creates. */
function addEtcdData(dir: string): string {
  for (const name of ["snap", "wal"]) mkdirSync(join(dir, "member", name), { recursive: true });
  writeFileSync(join(dir, "member/snap/db"), "");
  return dir;
}

test("etcd's data directory is refused, and stays as it is", async () => {
  const dir = addEtcdData(temporaryDir());
  const before = readdirSync(dir, { recursive: true });
  const { stderr } = await quorate(["server", "--data-dir", dir, "--auto-tls"]);
  expect(stderr).toMatch(/has the data of etcd.*quorate mirror/);
  for (const options of [{ dir }, { dir, autopilot: true }, { dir: join(dir, "member") }])
    await expect(Node.open(options)).rejects.toMatchObject({ code: "DATA_DIR_MISMATCH" });
  expect(readdirSync(dir, { recursive: true })).toEqual(before);
});

test("a directory that also has quorate's data opens", async () => {
  const dir = temporaryDir();
  const first = await Node.open({ dir });
  await first.client().put("a", "1");
  await first.close();
  expect(await (await openNode({ dir: addEtcdData(dir) })).client().getText("a")).toBe("1");
});

test("the error for a snapshot of etcd names the mirror", async () => {
  const [file, dir] = [join(temporaryDir(), "etcd.db"), join(temporaryDir(), "restored")];
  // The start of the first page of a bbolt database.
  writeFileSync(file, Buffer.from("00000000000000000400000000000000edda0ced02000000", "hex"));
  await expect(snapshotStatus(file)).rejects.toThrow(/snapshot of etcd.*quorate mirror/);
  expect((await quorate(["snapshot", "restore", file, "--data-dir", dir])).stderr).toContain("quorate mirror");
  expect(existsSync(join(dir, "wal"))).toBe(false);
});
