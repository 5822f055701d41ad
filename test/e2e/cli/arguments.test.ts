import { spawnSync } from "node:child_process";
import { closeSync, existsSync, openSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { Readable } from "node:stream";
import type { Command } from "commander";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { formatId } from "../../../src/base/ids.ts";
import { parseDuration } from "../../../src/cli/flags.ts";
import { FORMATS } from "../../../src/cli/output/formats.ts";
import { buildProgram } from "../../../src/cli/program.ts";
import { Node } from "../../../src/embed/node.ts";
import { MAIN, quorate, Running, temporaryDir } from "../../support/cli.ts";
import { freeBlock } from "../../support/ports.ts";

/** Every leaf command, with its path. */
function leaves(command: Command, words: readonly string[] = []): [string, Command][] {
  return command.commands.flatMap((child): [string, Command][] => {
    const path = [...words, child.name()];
    return child.commands.length > 0 ? leaves(child, path) : [[path.join(" "), child]];
  });
}

function helpOf(command: Command): string {
  let text = "";
  command.configureOutput({ writeOut: (part) => (text += part) });
  command.outputHelp();
  return text;
}

const commands = leaves(await buildProgram());

test("has exactly these commands", () => {
  expect(commands.map(([words]) => words)).toEqual([
    ...["cluster", "server", "bootstrap", "recover", "status"],
    ...["put", "get", "tree", "del", "txn", "watch", "compaction"],
    ...["lease grant", "lease revoke", "lease timetolive", "lease list", "lease keep-alive"],
    ...[
      "lock",
      "elect",
      "queue counts",
      "queue list",
      "queue failed",
      "queue get",
      "queue retry",
      "queue remove",
      "queue clear",
      "queue schedules",
      "queue unschedule",
    ],
    ...["member list", "member add", "member replace", "member remove", "member promote", "member update"],
    ...["move-leader", "endpoint status", "endpoint hashkv", "endpoint health", "doctor", "top", "ui"],
    ...["snapshot save", "snapshot list", "snapshot status", "snapshot restore", "diff", "mirror", "check perf"],
    ...["alarm list", "alarm disarm", "auth enable", "auth disable", "auth status"],
    ...["user add", "user passwd", "user delete", "user list", "user get", "user grant-role", "user revoke-role"],
    ...["role add", "role delete", "role list", "role get", "role grant-permission", "role revoke-permission"],
    ...["certs init", "version"],
  ]);
});

/** Includes command groups and the root command. */
function withGroups(command: Command): Command[] {
  return [command, ...command.commands.flatMap(withGroups)];
}

test("help fits into 80 columns", async () => {
  const lines = withGroups(await buildProgram()).flatMap((command) => helpOf(command).split("\n"));
  expect(lines.length).toBeGreaterThan(500);
  expect(lines.filter((line) => line.length > 80)).toEqual([]);
});

test.each(commands)("help of %s shows an example", (words, command) => {
  const help = helpOf(command);
  expect(help).toContain("Example:");
  expect(help).toMatch(new RegExp(`quorate ${words}`));
});

/** The mutating commands, with arguments that work in this order on a member with a learner and a lease. */
const CHANGES = [
  ...["put a 1", "del a", "txn", "compaction 2", "alarm disarm"],
  ...["lease grant 60", "lease keep-alive LEASE --once", "lease revoke LEASE"],
  ...["member replace LEARNER", "member update LEARNER --peer-urls ws://127.0.0.1:2", "member remove LEARNER"],
  "member add n2 --peer-urls ws://127.0.0.1:1 --learner",
  ...["role add app", "role grant-permission app read a", "role revoke-permission app a"],
  ...["user add ann:pw", "user passwd ann --interactive=false", "user grant-role ann app", "user revoke-role ann app"],
  ...["user delete ann", "role delete app", "user add root:pw", "auth enable", "auth disable --user root:pw"],
];

test("the test below covers every command that changes a cluster and prints the response", () => {
  const others = commands.map(([words]) => words).filter((words) => !CHANGES.some((line) => line.startsWith(words)));
  expect(others).toEqual([
    ...[
      "cluster",
      "server",
      "bootstrap",
      "recover",
      "status",
      "get",
      "tree",
      "watch",
      "lease timetolive",
      "lease list",
      "lock",
      "elect",
    ],
    // These print no response of a member. queue.test.ts has their formats.
    ...["queue counts", "queue list", "queue failed", "queue get", "queue retry", "queue remove", "queue clear"],
    ...["queue schedules", "queue unschedule"],
    // A promotion needs a second running member. It prints its response as `member update` does.
    ...["member list", "member promote", "move-leader", "endpoint status", "endpoint hashkv", "endpoint health"],
    ...["doctor", "top", "ui", "snapshot save", "snapshot list", "snapshot status", "snapshot restore"],
    ...["diff", "mirror", "check perf"],
    ...["alarm list", "auth status", "user list", "user get", "role list", "role get", "certs init", "version"],
  ]);
});

test.each(FORMATS)("a command that accepts the format %s can print its result in it", async (format) => {
  await using node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0", listenPeerUrl: "ws://127.0.0.1:0" });
  const client = node.client();
  await client.members.add(["ws://127.0.0.1:1"], { isLearner: true });
  const lease = formatId((await client.lease.grant(60)).id);
  vi.spyOn(process.stdout, "write").mockReturnValue(true);
  vi.spyOn(process.stderr, "write").mockReturnValue(true);
  let input = "";
  vi.spyOn(process, "stdin", "get").mockImplementation(() => Readable.from([Buffer.from(input)]) as never);
  onTestFinished(() => void vi.restoreAllMocks());

  const failed: string[] = [];
  for (const line of CHANGES) {
    const learner = (await client.members.list()).members.find(({ isLearner }) => isLearner);
    const words = line
      .replace("LEASE", lease)
      .replace("LEARNER", formatId(learner?.id ?? 0n))
      .split(" ");
    input = line === "txn" ? "\n\n\n" : "a password\n";
    const program = await buildProgram(words);
    let isAccepted = false;
    program.hook("preAction", () => void (isAccepted = true));
    await program
      .parseAsync([...words, "-w", format, "--endpoints", node.clientUrl!], { from: "user" })
      .catch((error) => isAccepted && failed.push(`${line}: ${error.message}`));
  }
  expect(failed).toEqual([]);
});

test.each([
  ["5s", 5_000],
  ["250ms", 250],
  ["1m30s", 90_000],
  ["1.5s", 1_500],
])("the duration %s is %d ms", (text, ms) => {
  expect(parseDuration(text)).toBe(ms);
});

describe("bad arguments print a one-line error and change nothing", () => {
  const table: readonly (readonly [string, readonly string[], number, string])[] = [
    ["an unknown flag", ["put", "a", "1", "--nope"], 128, "unknown option '--nope'"],
    ["an unknown command", ["frobnicate"], 128, "unknown command 'frobnicate'"],
    ["an unknown command of member", ["member", "frob"], 128, "unknown command 'frob'"],
    ["a missing argument", ["put"], 128, "missing required argument 'key'"],
    ["too many arguments", ["version", "now"], 128, "too many arguments"],
    ["a format of etcdctl", ["get", "a", "-w", "fields"], 4, 'format "fields" (simple, table or json)'],
    ["a bad duration", ["get", "a", "--command-timeout", "soon"], 128, "Expected a duration such as 5s"],
    ["an empty endpoint", ["get", "a", "--endpoints", "a:1,,b:2"], 128, "without empty items"],
    ["prefix and from-key", ["get", "a", "--prefix", "--from-key"], 128, "cannot be set at the same time"],
    ["a range end with prefix", ["get", "a", "b", "--prefix"], 128, "too many arguments"],
    ["keys-only and count-only", ["get", "a", "--keys-only", "--count-only"], 128, "cannot be set at the same time"],
    [
      "count-only and values",
      ["get", "a", "--count-only", "--print-value-only"],
      128,
      "cannot be set at the same time",
    ],
    ["an unknown consistency", ["get", "a", "--consistency", "x"], 4, 'unknown consistency flag "x"'],
    ["an unknown order", ["get", "a", "--order", "SIDEWAYS"], 4, "bad sort order SIDEWAYS"],
    ["an unknown sort target", ["get", "a", "--sort-by", "SIZE"], 4, "bad sort target SIZE"],
    ["a revision that is no number", ["get", "a", "--rev", "x"], 128, "Expected an integer"],
    ["a lease that is not hexadecimal", ["put", "a", "1", "--lease", "xyz"], 128, "bad lease ID (xyz)"],
    ["a TTL that is no number", ["lease", "grant", "long"], 128, "Expected an integer"],
    ["a lease to revoke that is not hexadecimal", ["lease", "revoke", "xyz"], 128, "bad lease ID (xyz)"],
    ["a lock without a name", ["lock"], 128, "missing required argument 'name'"],
    ["a lock with an empty name", ["lock", ""], 128, "a lock needs a name"],
    ["a lock with a TTL of 0", ["lock", "a", "--ttl", "0"], 128, "Expected an integer of at least 1"],
    ["a lock as a table", ["lock", "a", "-w", "table"], 4, "table not supported as output format"],
    ["an empty command to lock", ["lock", "a", ""], 128, "the command to run is empty"],
    ["an election without a proposal", ["elect", "a"], 128, "no proposal argument but -l not set"],
    ["an election with an empty name", ["elect", "", "b"], 128, "an election needs a name"],
    ["a proposal to listen to", ["elect", "a", "b", "-l"], 128, "proposal given but -l is set"],
    ["a value with ignore-value", ["put", "a", "1", "--ignore-value"], 128, "ignore-value"],
    ["a member id that is not hexadecimal", ["member", "remove", "zz"], 128, "expecting ID in Hex"],
    ["a member without an address", ["member", "add", "n4"], 128, "member peer urls not provided"],
    ["a compaction without a number", ["compaction", "soon"], 128, "Expected an integer"],
    ["a server without a name", ["server", "--config", "cluster.config.json"], 128, "--name"],
    [
      "a server that is not in the file",
      ["server", "--name", "n9", "--config", "cluster.config.json"],
      128,
      'no member "n9"',
    ],
    [
      "a detour that is no pair of addresses",
      ["server", "--reroute", "n1"],
      128,
      "Expected ws://host:port=ws://host:port",
    ],
    ["a watch of nothing", ["watch"], 128, "watch takes a key"],
    ["a watch of too much", ["watch", "a", "b", "c"], 128, "too many arguments"],
    ["a watch with a range end and prefix", ["watch", "a", "b", "--prefix"], 128, "cannot be set at the same time"],
    ["a watch from no revision", ["watch", "a", "--rev", "x"], 128, "Expected an integer"],
    ["a watch as a table", ["watch", "a", "-w", "table"], 4, "table not supported as output format"],
    ["an interactive watch of a key", ["watch", "-i", "a"], 128, "come from stdin"],
    ["an absent file", ["cluster", "--config", "absent.json"], 6, "cannot read absent.json"],
    ["an unknown log level", ["cluster", "--log-level", "loud"], 128, "loud"],
    ["a save from several members", ["snapshot", "save", "f", "--endpoints", "a:1,b:2"], 128, "not multiple [a:1 b:2]"],
    ["a snapshot that is not there", ["snapshot", "status", "absent.snap"], 6, "absent.snap"],
    ["a bump that is negative", ["snapshot", "restore", "f", "--bump-revision", "-1"], 128, "integer of at least 0"],
    [
      "a member that the list has not",
      ["snapshot", "restore", "f", "--name", "a", "--initial-cluster", "b=ws://127.0.0.1:1"],
      128,
      'no member "a"',
    ],
    [
      "another address than the list's",
      [
        ...["snapshot", "restore", "f", "--name", "b", "--initial-cluster", "b=ws://127.0.0.1:1"],
        ...["--initial-advertise-peer-urls", "ws://127.0.0.1:2"],
      ],
      128,
      "should have b=ws://127.0.0.1:2",
    ],
    ["an unknown way to compact", ["cluster", "--auto-compaction-mode", "hourly"], 128, "hourly"],
    [
      "a retention that is none",
      ["cluster", "--auto-compaction-retention", "soon"],
      128,
      "autoCompactionRetention must be",
    ],
    [
      "a number of revisions that is missing",
      ["server", "--auto-compaction-mode", "revision"],
      128,
      "autoCompactionMode revision needs autoCompactionRetention",
    ],
    ["no operations", ["server", "--max-txn-ops", "0"], 128, "Expected an integer of at least 1"],
    ["a quota that is none", ["cluster", "--quota-backend-bytes", "-2"], 128, "Expected an integer of at least -1"],
    ["two listen URLs", ["server", "--listen-client-urls", "ws://127.0.0.1:0,ws://[::1]:0"], 128, "Give only one URL"],
    ["alarms as a table", ["alarm", "list", "now"], 128, "too many arguments"],
    ["an empty URL to recover", ["recover", ""], 128, "the argument [url] is empty"],
    ["an empty directory to recover", ["recover", "--data-dir", ""], 128, "--data-dir <dir> is empty"],
    ["an empty address to bootstrap", ["bootstrap", ""], 128, "the argument <peer-url> is empty"],
    ["an empty secret file", ["bootstrap", "a:1", "--secret-file", ""], 128, "--secret-file <file> is empty"],
    ["an empty file to restore", ["snapshot", "restore", ""], 128, "the argument <file> is empty"],
    ["an empty backup URL", ["server", "--backup-url", ""], 128, "--backup-url <url> is empty"],
    ["an empty secret file to recover", ["recover", "file:a", "--secret-file", ""], 128, "<file> is empty"],
    ["an empty directory of a server", ["server", "--data-dir", ""], 128, "<dir> is empty"],
    ["an empty directory of a cluster", ["cluster", "--dir", ""], 128, "<dir> is empty"],
    ["a directory with a line end", ["cluster", "--dir", "data\r"], 128, 'line end at one end: "data\\r"'],
    ["a backup URL with quotes", ["snapshot", "list", 'file:"/backups"'], 128, "has a quote"],
    ["an empty prefix to delete", ["del", "", "--prefix"], 128, "--from-key"],
    [
      "an empty prefix to replace",
      ["mirror", "--from=a:1", "--to=b:1", "--prefix=", "--replace"],
      128,
      "omit --prefix",
    ],
    ["an empty password", ["user", "add", "root:"], 128, "--no-password"],
    ["an empty password on stdin", ["user", "add", "root", "--interactive=false"], 128, "--no-password"],
    ["an empty new password", ["user", "passwd", "root", "--interactive=false"], 128, "the password is empty"],
    ["a mistyped flag with a password", ["get", "a", "--pasword=secret"], 128, "unknown option '--pasword'"],
    ["a password as an excess argument", ["user", "add", "ada", "secret"], 128, "1 argument but got 2. (see"],
    ["an argument with a control character", ["member", "remove", "\x1b[31m"], 128, "(\\u001b[31m)"],
    ["too many nodes", ["cluster", "--nodes", "50"], 128, "from 1 to 9"],
  ];

  test.concurrent.each(table)("%s", async (_, args, code, message) => {
    const ran = await quorateUntracked(args);
    expect(ran.stderr).toContain(message);
    expect(ran.stderr.trimEnd().split("\n")).toHaveLength(1);
    expect(ran.stderr).toMatch(/^Error: /);
    expect(ran.stdout).toBe("");
    expect(ran.code).toBe(code);
  });
});

/** `onTestFinished` needs its own context in concurrent tests. These processes exit by themselves. */
async function quorateUntracked(args: readonly string[]): ReturnType<typeof quorate> {
  return new Running(args).ended;
}

test.for(["put a 1", "status", "doctor", "top"])("if nothing listens, %s names listenClientUrl", async (command) => {
  const flags = [
    "--endpoints",
    `127.0.0.1:${await freeBlock(1)}`,
    "--dial-timeout",
    "200ms",
    "--command-timeout",
    "1s",
  ];
  const { stdout, stderr } = await quorate([...command.split(" "), ...flags]);
  expect(stdout + stderr).toContain("`listenClientUrl`");
});

test("an unreachable endpoint exits with code 2 and a hint", async () => {
  const port = await freeBlock(1);
  const ran = await quorate(["get", "a", "--endpoints", `127.0.0.1:${port}`, "--dial-timeout", "500ms"], {
    env: { npm_package_name: "app" },
  });
  // A new cluster in another directory would look as if the data were lost.
  expect(ran.stderr).toMatch(
    /^Error: .*no member runs there.*restart it in the directory where it ran.*another replica.*node\.status\.reason.*quorate recover/,
  );
  expect(ran.stderr).not.toContain("quorate cluster");
  expect(ran.stdout).toBe("");
  expect(ran.code).toBe(2);
});

test("many endpoints cause no MaxListenersExceededWarning", async () => {
  const endpoints = Array.from({ length: 12 }, (_, i) => `127.0.0.1:${i + 1}`).join();
  const { stderr } = await quorate(["endpoint", "health", "--endpoints", endpoints, "--dial-timeout", "100ms"]);
  expect(stderr.match(/ is unhealthy: /g)).toHaveLength(12);
  expect(stderr).not.toContain("MaxListenersExceededWarning");
});

test.skipIf(!existsSync("/dev/full"))("a failed write to stdout is reported as an error", () => {
  const full = openSync("/dev/full", "w");
  const ran = spawnSync(process.execPath, [MAIN, "version"], { stdio: ["ignore", full, "pipe"], encoding: "utf8" });
  closeSync(full);
  expect(ran.stderr).toMatch(/^Error: cannot write the output: ENOSPC.*\n$/);
  expect(ran.status).toBe(6);
});

test("a bad configuration names file and field, for cluster and server alike", async () => {
  const dir = temporaryDir();
  const config = join(dir, "my.json");
  writeFileSync(
    config,
    JSON.stringify({ members: [{ name: "n1", clientUrl: "ws://a:1", peerUrl: "ws://a:2", colour: 1 }] }),
  );
  for (const args of [["cluster"], ["server", "--name", "n1"]]) {
    const ran = await quorate([...args, "--config", config]);
    expect(ran.stderr).toBe('Error: [BAD_CONFIG] my.json: unknown field "members[0].colour"\n');
    expect(ran.code).toBe(128);
  }
});

test("a port in use is reported before anything is created", async () => {
  const dir = join(temporaryDir(), "data");
  const port = await freeBlock(6);
  const other = createServer();
  onTestFinished(() => void other.close());
  await new Promise<void>((resolve) => other.listen(port + 3, "127.0.0.1", resolve));
  const ran = await quorate(["cluster", "--base-port", String(port), "--dir", dir]);
  expect(ran.stderr).toContain(`Error: [ADDRESS_IN_USE] quorate: the address 127.0.0.1:${port + 3} is in use`);
  expect(ran.stderr.trimEnd().split("\n")).toHaveLength(1);
  expect(ran.code).toBe(1);
  expect(existsSync(dir)).toBe(false);
});

test("reads environment variables, and flags override them", async () => {
  const env = { QUORATE_WRITE_OUT: "xml" };
  expect((await quorate(["get", "a"], { env })).code).toBe(4);
  const port = await freeBlock(1);
  const flags = ["-w", "json", "--endpoints", `127.0.0.1:${port}`, "--dial-timeout", "500ms"];
  expect((await quorate(["get", "a", ...flags], { env })).code).toBe(2);
});

test("an argument with invalid UTF-8 is rejected instead of matching another key", async () => {
  const node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0" });
  onTestFinished(() => node.close({ transferLeadership: false }));
  const client = node.client();
  const env = { QUORATE_ENDPOINTS: node.clientUrl! };
  await client.put("\ufffd", "1");

  // Node.js cannot pass such arguments, but a shell can.
  const script = `exec "${process.execPath}" "${MAIN}" del "$(printf '\\377')"`;
  const ran = spawnSync("sh", ["-c", script], { encoding: "utf8", env: { ...process.env, ...env } });
  expect(ran).toMatchObject({ status: 128, stdout: "", stderr: expect.stringContaining("is not valid UTF-8") });
  const txn = spawnSync("sh", ["-c", `printf '\\ndel \\377\\n\\n\\n' | "${process.execPath}" "${MAIN}" txn`], {
    encoding: "utf8",
    env: { ...process.env, ...env },
  });
  expect(txn).toMatchObject({ status: 3, stdout: "", stderr: expect.stringContaining("is not valid UTF-8") });
  expect((await client.get("\ufffd")).count).toBe(1);

  // The suggested escapes work, and so does U+FFFD itself.
  expect(await quorate(["txn"], { env, stdin: '\nput "\\xff" 2\nput "\\xfe/a" 3\n\n\n' })).toMatchObject({ code: 0 });
  expect((await quorate(["tree"], { env })).stdout).toBe("\ufffd\n\\xfe/  1\n  a\n\\xff\n");
  expect((await quorate(["del", "\ufffd"], { env })).stdout).toBe("1\n");
});

test("a switch may be written with =true and =false, as for etcdctl", async () => {
  const node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0" });
  onTestFinished(() => node.close({ transferLeadership: false }));
  const env = { QUORATE_ENDPOINTS: node.clientUrl! };
  await node.client().put("app/a", "--prefix=true");
  const get = async (...args: string[]) => (await quorate(["get", ...args], { env })).stdout;
  expect(await get("app/", "--prefix=true", "--keys-only=false")).toBe("app/a\n--prefix=true\n");
  expect(await get("--prefix=false", "app/")).toBe("");
  const hex = await quorate(["--hex=true", "get", "app/a", "--keys-only=true"], { env });
  expect(hex.stdout).toBe("\\x61\\x70\\x70\\x2f\\x61\n\n");
  expect((await quorate(["put", "app/b", "--", "--prefix=true"], { env })).code).toBe(0);
  expect(await get("app/b", "--print-value-only")).toBe("--prefix=true\n");
  expect((await quorate(["get", "app/", "--prefix=maybe"], { env })).code).toBe(128);
  const variables = { ...env, ETCDCTL_INSECURE_SKIP_TLS_VERIFY: "true" };
  expect((await quorate(["get", "app/a"], { env: variables })).stderr).toContain("is not encrypted");
});

test("an empty variable counts as unset", async () => {
  const unset = { QUORATE_ENDPOINTS: "", QUORATE_WRITE_OUT: "", ETCDCTL_DIAL_TIMEOUT: "", QUORATE_COMMAND_TIMEOUT: "" };
  expect(await quorate(["version"], { env: unset })).toMatchObject({ code: 0, stderr: "" });
});

test("`version` prints the quorate and API versions", async () => {
  expect(await quorate(["version"])).toMatchObject({
    code: 0,
    stdout: expect.stringMatching(/^quorate version: \d+\.\d+\.\d+(-dev)?\+[\w.]+\nAPI version: /),
  });
});
