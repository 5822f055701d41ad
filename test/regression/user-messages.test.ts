/** Messages of the CLI and of errors: prompts, narrow terminals, and values that are too large. */
import { spawn, spawnSync } from "node:child_process";
import { describe, expect, it, onTestFinished } from "vitest";
import { RUN_TS } from "../../scripts/run-ts-flags.ts";
import { formatTop } from "../../src/cli/output.ts";
import type { MemberStats, Stats } from "../../src/health/stats.ts";
import { MAIN, start } from "../support/cli.ts";
import { GrpcClient } from "../support/grpc-client.ts";
import { openClient, openNode } from "../support/node.ts";
import { freeBlock } from "../support/ports.ts";

async function member() {
  const node = await openNode();
  return { node, client: node.client(), endpoints: node.clientUrl!.replace("ws://", "") };
}

describe("quorate watch with a command", () => {
  it("continues when a value is too large for the environment, and the command can read it", async () => {
    const { client, endpoints } = await member();
    const { header } = await client.put("app.json", "short");
    const size = 1_400_000;
    await client.put("app.json", "x".repeat(size));
    await client.put("app.json", "short again");
    const command = "echo $(wc -c) bytes, $ETCD_WATCH_KEY, $(printenv ETCD_WATCH_VALUE || echo unset)";
    const words = ["watch", "app.json", "--rev", String(header.revision), "--endpoints", endpoints];
    const running = start([...words, "--", "sh", "-c", command]);
    await running.until(({ stdout }) => stdout.includes("11 bytes"));
    expect(running.stdout.match(/^\d+ bytes.*/gm)).toEqual([
      '5 bytes, "app.json", "short"',
      `${size} bytes, "app.json", unset`,
      '11 bytes, "app.json", "short again"',
    ]);
    expect(running.stderr).toMatch(/^ETCD_WATCH_VALUE: too long for an environment variable.*\n$/);
  });
});

describe("at a terminal", () => {
  const hasTerminal = spawnSync("script", ["--version"]).stdout?.includes("util-linux") ?? false;
  it.skipIf(!hasTerminal).each([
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
        ...{ member: { name, peerUrls: [], clientUrls: [] }, version: "1", clockAheadMs: 0, peers: [], samples: [] },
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

it("the shop example's rate limiter takes one lease per minute, not one per customer", async () => {
  const { client, endpoints } = await member();
  const port = String(await freeBlock(1));
  const env = { QUORATE_ENDPOINTS: endpoints };
  const shop = start(["web", "web1", port], { env, program: [...RUN_TS, "examples/shop.ts"] });
  await shop.until(({ stdout }) => stdout.includes("takes orders"));
  for (const customer of ["ada", "bob", "eve", "kim", "lea"]) {
    expect((await fetch(`http://127.0.0.1:${port}/${customer}`)).status).toBe(202);
  }
  // One more is for the server's ephemeral key, and one for the next minute if it has begun.
  expect((await client.lease.list()).leases.length).toBeLessThanOrEqual(3);
});

describe("a value that is too large", () => {
  const tooLarge = (bytes: number): string =>
    `etcdserver: request is too large: it has ${bytes} bytes, and at most 1572864 are allowed`;

  it("gives an error with its size and the limit, however large it is", async () => {
    const { node, endpoints } = await member();
    // The client rejects the second value. The third also exceeds the connection's send queue limit.
    for (const size of [1_600_000, 3_000_000, 70_000_000]) {
      const client = await openClient({ endpoints });
      const error = await client.put("a", new Uint8Array(size)).catch((reason: unknown) => reason);
      const bytes = Number(/has (\d+) bytes/.exec(String(error))?.[1]);
      expect(error).toMatchObject({ code: "REQUEST_TOO_LARGE", outcome: "rejected", message: tooLarge(bytes) });
      expect(bytes - size).toBeLessThan(100);
    }
    // etcd's clients compare the whole text.
    using etcd = new GrpcClient(endpoints);
    const put = { key: Buffer.from("a"), value: Buffer.alloc(1_600_000) };
    const rejected = etcd.call("/etcdserverpb.KV/Put", ["PutRequest", "PutResponse"], put);
    await expect(rejected).rejects.toMatchObject({ details: "etcdserver: request is too large" });
    expect(node.members).toHaveLength(1);
  });
});
