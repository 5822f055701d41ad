/** A new user's first CLI commands: mistakes change nothing, and correct commands do what they say. */
import { spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, it, onTestFinished } from "vitest";
import { formatTop } from "../../../src/cli/output/responses.ts";
import type { MemberStats, Stats } from "../../../src/health/stats.ts";
import { MAIN, quorate, type RunOptions, start, temporaryDir } from "../../support/cli.ts";
import { openNode } from "../../support/node.ts";

async function member(dir?: string) {
  const node = await openNode(dir === undefined ? {} : { dir });
  const client = node.client();
  await client.put("a", "1");
  const endpoints = node.clientUrl!.replace("ws://", "");
  const run = (args: readonly string[], options: RunOptions = {}) =>
    quorate(args, { ...options, env: { QUORATE_ENDPOINTS: endpoints, ...options.env } });
  return { client, endpoints, run };
}

describe("a mistyped command changes nothing", () => {
  it("a put without a value and with empty stdin is rejected", async () => {
    const { client, run } = await member();
    expect(await run(["put", "a"])).toMatchObject({
      code: 128,
      stdout: "",
      stderr: expect.stringMatching(/^Error: .*value/),
    });
    expect((await client.get("a")).kvs[0]?.text()).toBe("1");
  });

  it("an unsupported output format is rejected before anything is sent", async () => {
    const { client, run } = await member();
    const { header } = await client.get("a");
    const { id } = await client.lease.grant(600);
    const writes = [
      ["put", "a", "2"],
      ["del", "a"],
      ["lease", "grant", "60"],
      ["lease", "revoke", id.toString(16)],
      ["compaction", String(header.revision)],
    ];
    const ran = await Promise.all(writes.map((words) => run([...words, "-w", "table"])));
    for (const each of ran) {
      expect(each).toMatchObject({ code: 4, stdout: "", stderr: "Error: table not supported as output format\n" });
    }
    const added = await run(["member", "add", "n2", "--peer-urls", "ws://127.0.0.1:1", "--learner", "-w", "table"]);
    expect(added.code).toBe(4);
    expect((await client.members.list()).members).toHaveLength(1);
    expect((await client.get("a")).header.revision).toBe(header.revision);
    expect((await client.lease.list()).leases).toEqual([id]);
    expect((await client.get("a", { revision: 1 })).kvs).toEqual([]);
  });

  it("--print-value-only is rejected with JSON output", async () => {
    const { run } = await member();
    const ran = await run(["get", "a", "-w", "json", "--print-value-only"]);
    expect(ran).toMatchObject({ code: 128, stdout: "", stderr: expect.stringContaining("print-value-only") });
  });

  it("a lock with a missing name does not use the command as its name", async () => {
    const { run } = await member();
    const ran = await run(["lock", "--", "echo", "sh", "-c", "true"]);
    expect(ran).toMatchObject({ code: 128, stdout: "", stderr: expect.stringContaining("a lock needs a name") });
  });

  it("the hint names the help of the command that was called", async () => {
    expect((await quorate(["put", "a", "1", "--nope"])).stderr).toContain("(see quorate put --help)");
    expect((await quorate(["member", "add"])).stderr).toContain("(see quorate member add --help)");
  });
});

describe("etcdctl conventions", () => {
  it("--count-only prints one number", async () => {
    const { client, run } = await member();
    await client.put("b", "2");
    const count = ["get", "", "--prefix", "--count-only"];
    expect(await run(count)).toEqual({ code: 0, stdout: "2\n", stderr: "" });
    expect(JSON.parse((await run([...count, "-w", "json"])).stdout)).toEqual({ header: expect.anything(), count: 2 });
  });

  it("compact is an alias of compaction", async () => {
    const { client, run } = await member();
    const { header } = await client.put("a", "2");
    expect(await run(["compact", String(header.revision)])).toMatchObject({ code: 0, stderr: "" });
  });

  it("ETCDCTL_ variables are read where they mean the same", async () => {
    const { endpoints } = await member();
    const env = { ETCDCTL_API: "3", ETCDCTL_ENDPOINTS: `http://${endpoints}`, ETCDCTL_WRITE_OUT: "json" };
    const ran = await quorate(["get", "a"], { env });
    expect(ran).toMatchObject({ code: 0, stderr: "", stdout: expect.stringMatching(/^\{"header"/) });
  });

  it.each([
    ["ETCDCTL_USER", "--user"],
    ["ETCDCTL_PASSWORD", "--user"],
    ["ETCDCTL_DISCOVERY_SRV", "--endpoints"],
  ])("%s alone is not ignored, and fails with a hint", async (name, named) => {
    const { run } = await member();
    const ran = await run(["get", "a"], { env: { [name]: "root" } });
    expect(ran).toMatchObject({ code: 128, stdout: "", stderr: expect.stringContaining(named) });
  });

  it("--data-dir is --dir, and the other way round", async () => {
    const dir = join(temporaryDir(), "n1");
    const running = start(["server", "--data-dir", dir, "--listen-client-urls", "ws://127.0.0.1:0", "--json"]);
    await running.until(({ stdout }) => stdout.includes("\n"));
    expect(JSON.parse(running.stdout)).toMatchObject({ dir });
    const ran = await quorate(["snapshot", "restore", "absent.snap", "--dir", join(dir, "other")]);
    expect(ran.stderr).toContain("absent.snap");
  });
});

it("command names from other tools get a hint", async () => {
  const meant = { ls: "tree", keys: "get --prefix", delete: "del", set: "put" };
  for (const [name, command] of Object.entries(meant)) {
    const { code, stderr } = await quorate([name, "a"]);
    expect([code, stderr]).toEqual([
      128,
      `Error: unknown command '${name}' (Did you mean ${command}?) (see quorate --help)\n`,
    ]);
  }
});

const hasScript = process.platform === "linux" && existsSync("/usr/bin/script");
/** What a command shows in a terminal. */
async function shownBy(command: string): Promise<string> {
  const terminal = spawn("/usr/bin/script", ["--quiet", "--return", "--command", command, "/dev/null"]);
  onTestFinished(() => void terminal.kill("SIGKILL"));
  let shown = "";
  for await (const data of terminal.stdout) shown += data;
  return shown;
}

it.skipIf(!hasScript)(
  "at a terminal, `get` says that a key does not exist, and standard output stays empty",
  async () => {
    const { endpoints, run } = await member();
    const output = join(temporaryDir(), "output");
    const get = (key: string) => `'${process.execPath}' '${MAIN}' get ${key} --endpoints ${endpoints} > '${output}'`;
    expect(await shownBy(get("greting"))).toBe("no such key\r\n");
    expect(readFileSync(output, "utf8")).toBe("");
    expect(await shownBy(get("a"))).toBe("");
    expect(await run(["get", "greting"])).toEqual({ code: 0, stdout: "", stderr: "" });
  },
);

it.skipIf(!hasScript)("the progress bar of a saved snapshot ends at 100 %", async () => {
  const dir = temporaryDir();
  const { client, endpoints } = await member(join(dir, "data"));
  // Deleted values stay on the disk for a while, but are not in the snapshot.
  for (let i = 0; i < 20; i++) await client.put("large", randomBytes(100_000));
  const { header } = await client.delete("large");
  await client.compact(header.revision, { physical: true });
  const file = join(dir, "saved.snap");
  const script = `${file}.sh`;
  writeFileSync(script, `'${process.execPath}' '${MAIN}' snapshot save '${file}' --endpoints ${endpoints}\n`);
  const bars = (await shownBy(`sh '${script}'`)).split("\r").filter((line) => line.includes("%"));
  expect(bars.join("").match(/\d+%/g)?.at(-1)).toBe("100%");
});

describe("at a terminal", () => {
  it.skipIf(!hasScript).each([
    ["put greeting", "type the value, and press Ctrl-D twice at its end"],
    ["txn", "type the transaction, and press Ctrl-D twice at its end"],
    ["user add ann --interactive=false", "type the password, and press Ctrl-D twice at its end"],
    ["watch -i", "type one watch per line, such as: watch greeting"],
  ])("`quorate %s` says what it waits for", async (words, said) => {
    const { endpoints } = await member();
    const command = `exec '${process.execPath}' '${MAIN}' ${words} --endpoints ${endpoints}`;
    const terminal = spawn("script", ["--quiet", "--flush", "--command", command, "/dev/null"]);
    onTestFinished(() => void terminal.kill("SIGKILL"));
    for await (const data of terminal.stdout) {
      expect(String(data)).toBe(`${said}\r\n`);
      break;
    }
  });

  it("`quorate top` fits into a narrow window", () => {
    const now = { isLeader: 0, revision: 123_456_789, memoryBytes: 1.2e9, dbSizeBytes: 1.2e9, openFds: 1_024 };
    const one = (name: string, more: object = {}) =>
      ({
        member: { name, peerUrls: [], clientUrls: [] },
        version: "1",
        clockAheadMs: 0,
        peers: [],
        samples: [],
        now: { ...now, writeP99Us: 1e6, fsyncP99Us: 1e6, eventLoopDelayP99Us: 1e6 } as Stats,
        ...more,
      }) as unknown as MemberStats;
    const down = { now: undefined, error: "quorate: the connection to this member was lost a while ago" };
    const members = [...["n1", "n2", "n3", "n4"].map((name) => one(name)), one("n5", down)];
    for (const columns of [40, 80, 100]) {
      const lines = formatTop(members, [], columns).split("\n");
      expect(Math.max(...lines.map(({ length }) => length))).toBeLessThanOrEqual(columns);
      for (const { member: each } of members) expect(lines.join("\n")).toMatch(new RegExp(`\\b${each.name}\\b`));
    }
    expect(formatTop(members, [], 200)).toBe(formatTop(members, []));
  });
});
