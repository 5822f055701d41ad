import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { type Client, Node } from "../../../src/index.ts";
import { runnableAnywhere } from "../../../src/platform/node/own-command.ts";
import { quorate, temporaryDir } from "../../support/cli.ts";
import { freeBlock } from "../../support/ports.ts";

let nodes: Node[];
let client: Client;
let env: Record<string, string>;

beforeAll(async () => {
  const port = await freeBlock(6);
  const peers = ["n1", "n2", "n3"].map((name, i) => ({
    name,
    peerUrl: `ws://127.0.0.1:${port + i}`,
    clientUrl: `ws://127.0.0.1:${port + 3 + i}`,
  }));
  nodes = await Promise.all(peers.map(({ name }) => Node.open({ name, peers })));
  client = nodes[0]!.client();
  for (const key of ["app/a/1", "app/a/2", "app/b", "z"]) await client.put(key, "1", { timeoutMs: 60_000 });
  env = { QUORATE_ENDPOINTS: nodes.map((node) => node.clientUrl).join(",") };
});

afterAll(async () => {
  for (const node of nodes) await node.close({ transferLeadership: false });
});

describe("quorate tree", () => {
  test("shows folders with their number of keys, and what is in them", async () => {
    const tree = async (...args: string[]) => (await quorate(["tree", ...args], { env })).stdout;
    expect(await tree()).toBe("app/  3\n  a/  2\n  b\nz\n");
    expect(await tree("--depth", "1")).toBe("app/  3\nz\n");
    expect(await tree("app/", "--limit", "1")).toBe("a/  2\n  1\n  ...\n...\n");
    expect(await tree("--separator", "/a/", "--rev", "2")).toBe("app/a/  1\n  1\n");
    expect(JSON.parse(await tree("app/", "-w", "json", "--depth", "1"))).toMatchObject({
      entries: [
        { key: Buffer.from("app/a/").toString("base64"), isFolder: true, count: 2 },
        { key: Buffer.from("app/b").toString("base64"), count: 1, mod_revision: 4 },
      ],
    });
  });
});

describe("quorate top", () => {
  test("shows all members and health issues, also without a terminal", async () => {
    const { code, stdout, stderr } = await quorate(["top", "-n", "2"], { env });
    expect([code, stderr]).toEqual([0, ""]);
    for (const name of ["n1", "n2", "n3"]) expect(stdout).toMatch(new RegExp(`\\| +${name} \\|`));
    expect(stdout.match(/ leader \|/g)).toHaveLength(2);
    expect(stdout.match(/^no health issues$/gm)).toHaveLength(2);
  });
});

describe("quorate doctor", () => {
  test("finds nothing on a healthy cluster, and suggests a command for each issue", async () => {
    const { code, stdout, stderr } = await quorate(["doctor"], { env });
    expect([code, stderr]).toEqual([0, ""]);
    expect(stdout).toMatch(/^no health issues: 3 members, leader n\d, revision 5\n$/);

    const [gone] = nodes.splice(2, 1);
    await gone!.close();
    expect(await quorate(["doctor"], { env })).toEqual({
      code: 1,
      stderr: "",
      stdout:
        "warning: n3 does not respond\n" +
        "  Start the member. If its data is lost, replace it. If it is no longer needed, remove it.\n" +
        // The members are embedded in this process, so the command that starts them is unknown.
        `  ${runnableAnywhere(`quorate status --endpoints ${env.QUORATE_ENDPOINTS}`)}\n`,
    });
    const { stdout: json } = await quorate(["doctor", "-w", "json"], { env });
    expect(JSON.parse(json)).toMatchObject({
      healthy: false,
      issues: [{ id: "MemberDown", member: "n3" }],
    });
    expect((await quorate(["doctor", "-w", "table"], { env })).stdout).toMatch(/\| +warning \| +n3 \|/);
  });

  test("reports when no member responds, and offers no new cluster", async () => {
    // When quorate runs through npm, it is not in the PATH.
    const none = { QUORATE_ENDPOINTS: "127.0.0.1:1,127.0.0.1:2", npm_command: "exec" };
    for (const [cwd, own] of Object.entries({ [temporaryDir()]: "npx quorate", [process.cwd()]: "node quorate" })) {
      const { code, stdout, stderr } = await quorate(["doctor"], { env: none, cwd });
      expect([code, stderr]).toEqual([1, ""]);
      expect(stdout.split("\n")).toEqual([
        "critical: no member of the cluster responds",
        expect.stringMatching(`^  Start the members\\..* another replica.*node\\.status\\.reason.*\`${own} recover\``),
        `  cd ${cwd} && ${own} status --endpoints ${none.QUORATE_ENDPOINTS}`,
        "",
      ]);
    }
  });
});
