import { readFileSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { describe, expect, test, vi } from "vitest";
import { clusterConfigJsonSchema, SCHEMA_FILE } from "../../../scripts/generate-schema.ts";
import {
  advertisedMembers,
  type ClusterConfig,
  memberUrls,
  parseClusterConfig,
  readClusterConfig,
  resolveCluster,
  toClusterConfig,
} from "../../../src/cli/cluster/config.ts";
import { addSettings, settingsOf } from "../../../src/cli/cluster/settings.ts";
import { QuorateCommand } from "../../../src/cli/command.ts";
import { exitCodeOf } from "../../../src/cli/exit.ts";
import { temporaryDir } from "../../support/directory.ts";

const n1 = { name: "n1", clientUrl: "ws://127.0.0.1:7400", peerUrl: "ws://127.0.0.1:7401" };
const n2 = { name: "n2", clientUrl: "ws://127.0.0.1:7402", peerUrl: "ws://127.0.0.1:7403" };

test("the published JSON schema is the one in the code (node scripts/generate-schema.ts rewrites it)", () => {
  expect(JSON.parse(readFileSync(SCHEMA_FILE, "utf8"))).toEqual(JSON.parse(JSON.stringify(clusterConfigJsonSchema())));
});

test("internal settings work, but are neither in the help nor in the published schema", () => {
  const command = addSettings(new QuorateCommand("server"));
  expect(command.helpInformation() + readFileSync(SCHEMA_FILE, "utf8")).not.toMatch(/flush-?interval|trailing/i);
  command.parse(["--flush-interval-ms", "50", "--trailing-entries", "3"], { from: "user" });
  const written = toClusterConfig(resolveCluster(settingsOf(command.opts()), undefined));
  expect(parseClusterConfig(written, "run.json")).toMatchObject({ flushIntervalMs: 50, trailingEntries: 3 });
});

test("the shipped cluster.config.json is valid and matches the defaults", () => {
  const file = new URL("../../../cluster.config.json", import.meta.url).pathname;
  const shipped = resolveCluster({ config: file }, readClusterConfig(file));
  const defaults = resolveCluster({}, undefined);
  expect({ ...shipped, dir: "", members: shipped.members.map(({ dir: _, ...rest }) => rest) }).toEqual({
    ...defaults,
    dir: "",
    members: defaults.members.map(({ dir: _, ...rest }) => rest),
  });
});

test("`insecure` can be set by flag, environment or file, and overridden", () => {
  const said = (args: string[], environment?: string): boolean => {
    vi.stubEnv("QUORATE_INSECURE", environment);
    const command = addSettings(new QuorateCommand()).parse(args, { from: "user" });
    vi.unstubAllEnvs();
    return resolveCluster(settingsOf(command.opts()), { members: [n1], insecure: true }).insecure;
  };
  expect(said([])).toBe(true);
  expect(said([], "false")).toBe(false);
  expect(said(["--insecure"], "false")).toBe(true);
  expect(said(["--insecure=false"], "true")).toBe(false);
});

describe("a member's advertise address", () => {
  const file =
    (member: object): (() => ClusterConfig) =>
    () =>
      parseClusterConfig({ members: [{ ...n1, ...member }, n2] }, "c.json");

  test("is what peers and clients are given", () => {
    const reached = { advertiseClientUrl: "wss://example.org/n1", advertisePeerUrl: "ws://n1.example.org:7401" };
    expect(advertisedMembers(file({ ...reached, peerUrl: "ws://0.0.0.0:7401" })().members)[0]).toEqual({
      name: "n1",
      clientUrl: reached.advertiseClientUrl,
      peerUrl: reached.advertisePeerUrl,
    });
  });

  test("is required with a wildcard listen address, and must be valid", () => {
    expect(file({ peerUrl: "ws://0.0.0.0:7401" })).toThrow('field "members[0].advertisePeerUrl" is missing');
    expect(file({ advertisePeerUrl: "ws://0.0.0.0:7401" })).toThrow(
      'field "members[0].advertisePeerUrl": cannot advertise',
    );
    expect(file({ advertiseClientUrl: "n1:7401" })).toThrow('field "members[0].advertiseClientUrl" must look like');
  });
});

describe("a bad field is named", () => {
  test.each<[string, unknown, string]>([
    ["not an object", 7, "c.json: must be a JSON object"],
    ["nothing", {}, 'c.json: field "members" is missing'],
    ["an unknown field", { members: [n1], memebrs: [] }, 'c.json: unknown field "memebrs"'],
    ["an unknown field of a member", { members: [n1, { ...n2, por: 1 }] }, 'c.json: unknown field "members[1].por"'],
    [
      "a member without a name",
      { members: [{ ...n1, name: undefined }] },
      'c.json: field "members[0].name" must be a string',
    ],
    [
      "a missing URL",
      { members: [{ name: "a", clientUrl: n1.clientUrl }] },
      'c.json: field "members[0].peerUrl" is missing',
    ],
    ["no members", { members: [] }, 'c.json: field "members" must name at least one member'],
    ["members of the wrong type", { members: {} }, 'c.json: field "members" must be a list of members'],
    [
      "a name with a slash",
      { members: [{ ...n1, name: "../n1" }] },
      'c.json: field "members[0].name" must be 1 to 64 letters',
    ],
    [
      "another scheme",
      { members: [{ ...n1, peerUrl: "ftp://a:1" }] },
      'c.json: field "members[0].peerUrl" must look like',
    ],
    [
      "a port out of range",
      { members: [{ ...n1, peerUrl: "ws://a:70000" }] },
      'field "members[0].peerUrl" has no valid port',
    ],
    [
      "two members of one name",
      { members: [n1, { ...n2, name: "n1" }] },
      'field "members[1].name" repeats "members[0].name"',
    ],
    [
      "one address twice",
      { members: [n1, { ...n2, peerUrl: n1.clientUrl }] },
      'field "members[1].peerUrl" repeats "members[0].clientUrl"',
    ],
    [
      "a fraction",
      { members: [n1], heartbeatIntervalMs: 1.5 },
      'c.json: field "heartbeatIntervalMs" must be an integer',
    ],
    [
      "a number as text",
      { members: [n1], heartbeatIntervalMs: "20" },
      'c.json: field "heartbeatIntervalMs" must be a number',
    ],
    ["zero", { members: [n1], maxTxnOps: 0 }, 'c.json: field "maxTxnOps" must be at least 1'],
    [
      "a quota as text",
      { members: [n1], quotaBackendBytes: "2G" },
      'c.json: field "quotaBackendBytes" must be a number',
    ],
    [
      "an unknown way to compact",
      { members: [n1], autoCompactionMode: "hourly" },
      'c.json: field "autoCompactionMode" must be one of periodic, revision',
    ],
    [
      "a retention that is a list",
      { members: [n1], autoCompactionRetention: [] },
      'c.json: field "autoCompactionRetention" must be a number or a string',
    ],
    ["an unknown level", { members: [n1], logLevel: "loud" }, 'c.json: field "logLevel" must be one of debug'],
    [
      "a heartbeat below a tick",
      { members: [n1], heartbeatIntervalMs: 10 },
      'field "heartbeatIntervalMs" (10) must be at least 20',
    ],
    [
      "too short an election",
      { members: [n1], electionTimeoutMs: 200 },
      'field "electionTimeoutMs" (200) must be at least 5 times',
    ],
  ])("%s", (_, input, message) => {
    let caught: unknown;
    try {
      parseClusterConfig(input, "c.json");
    } catch (error) {
      caught = error;
    }
    expect((caught as Error)?.message).toContain(message);
    expect((caught as Error).message).not.toContain("\n");
    expect(exitCodeOf(caught)).toBe(128);
  });

  test("a file that is not JSON names the file", () => {
    const file = join(temporaryDir(), "c.json");
    writeFileSync(file, "{ members: }");
    expect(() => readClusterConfig(file)).toThrow(/^c\.json: not valid JSON/);
  });

  test("an absent file is an I/O error", () => {
    const file = join(temporaryDir(), "absent.json");
    let caught: unknown;
    try {
      readClusterConfig(file);
    } catch (error) {
      caught = error;
    }
    expect((caught as Error).message).toContain(`cannot read ${file}`);
    expect(exitCodeOf(caught)).toBe(6);
  });
});

test("flags and environment variables have etcd's names and units", () => {
  vi.stubEnv("QUORATE_INITIAL_CLUSTER_TOKEN", "second");
  const command = addSettings(new QuorateCommand());
  const flags = "--heartbeat-interval 50 --election-timeout 500 --quota-backend-bytes 9000 --auth-token-ttl 300";
  command.parse([...flags.split(" "), "--watch-progress-notify-interval", "1m30s"], { from: "user" });
  vi.unstubAllEnvs();
  const { clusterToken, options } = resolveCluster(settingsOf(command.opts()), undefined);
  expect({ clusterToken, ...options }).toEqual({
    clusterToken: "second",
    heartbeatIntervalMs: 50,
    electionTimeoutMs: 500,
    quotaBackendBytes: 9_000,
    authTokenTtlMs: 300_000,
    watchProgressIntervalMs: 90_000,
  });
});

describe("flags override the file, which overrides the defaults", () => {
  const file: ClusterConfig = {
    clusterToken: "mine",
    dir: "store",
    members: [n1, { ...n2, dir: "elsewhere" }],
    heartbeatIntervalMs: 50,
  };
  const config = "/etc/quorate/c.json";

  test("defaults to three members from port 7400", () => {
    const cluster = resolveCluster({}, undefined);
    expect(cluster.clusterToken).toBe("quorate-cluster");
    expect(cluster.logLevel).toBe("warn");
    expect(cluster.members.map(({ name, clientUrl, peerUrl }) => [name, clientUrl, peerUrl])).toEqual([
      ["n1", "ws://127.0.0.1:7400", "ws://127.0.0.1:7401"],
      ["n2", "ws://127.0.0.1:7402", "ws://127.0.0.1:7403"],
      ["n3", "ws://127.0.0.1:7404", "ws://127.0.0.1:7405"],
    ]);
    expect(cluster.members[2]?.dir).toBe(resolve("quorate-data/n3"));
  });

  test("paths in the file are relative to the file", () => {
    const cluster = resolveCluster({ config }, file);
    expect(cluster.members.map((member) => member.dir)).toEqual(["/etc/quorate/store/n1", "/etc/quorate/elsewhere"]);
    expect(cluster.clusterToken).toBe("mine");
    expect(cluster.options).toEqual({ heartbeatIntervalMs: 50 });
  });

  test("a flag overrides the file", () => {
    const cluster = resolveCluster({ config, dir: "/flag", clusterToken: "flag", heartbeatIntervalMs: 40 }, file);
    expect(cluster.members.map((member) => member.dir)).toEqual(["/flag/n1", "/flag/n2"]);
    expect(cluster.clusterToken).toBe("flag");
    expect(cluster.options).toEqual({ heartbeatIntervalMs: 40 });
  });

  test("--nodes or --base-port reassigns the addresses and keeps the names", () => {
    const named: ClusterConfig = { members: [{ ...n1, name: "red" }, n2] };
    const cluster = resolveCluster({ config, nodes: 3, basePort: 9000 }, named);
    expect(cluster.members.map((member) => member.name)).toEqual(["red", "n2", "n3"]);
    expect(cluster.members[2]).toMatchObject(memberUrls(9000, 3));
  });

  test("contradictory values are rejected across sources", () => {
    expect(() => resolveCluster({ config, electionTimeoutMs: 100 }, file)).toThrow(/electionTimeoutMs/);
  });

  test("compaction options are validated after merging all sources", () => {
    const byCount: ClusterConfig = { ...file, autoCompactionMode: "revision" };
    expect(() => resolveCluster({ config }, byCount)).toThrow(/c.json: autoCompactionMode revision needs/);
    expect(resolveCluster({ config, autoCompactionRetention: "500" }, byCount).options).toEqual({
      heartbeatIntervalMs: 50,
      autoCompactionMode: "revision",
      autoCompactionRetention: "500",
    });
    expect(() => resolveCluster({ config, autoCompactionRetention: "10m" }, byCount)).toThrow(/number of revisions/);
  });

  test("what the launcher writes for its members reads back the same", () => {
    const cluster = resolveCluster(
      {
        config,
        logLevel: "info",
        jwtAudience: "quorate",
        jwtIssuer: "login",
        allowedOrigins: ["http://a"],
        maxTxnOps: 9,
        quotaBackendBytes: -1,
        autoCompactionRetention: "10m",
      },
      file,
    );
    expect(cluster.options).toEqual({
      heartbeatIntervalMs: 50,
      maxTxnOps: 9,
      quotaBackendBytes: -1,
      autoCompactionRetention: "10m",
    });
    expect(cluster).toMatchObject({ jwtAudience: "quorate", jwtIssuer: "login" });
    const again = parseClusterConfig(JSON.parse(JSON.stringify(toClusterConfig(cluster))), "c.json");
    expect(resolveCluster({ config: "/other/c.json" }, again)).toEqual(cluster);
  });
});
