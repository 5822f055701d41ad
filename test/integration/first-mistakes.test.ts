/** Mistakes that new users make. Each error or warning says what to write instead. */
import { expect, onTestFinished, test } from "vitest";
import { type Client, Node, putEphemeral, Session, withLeadership, withLock } from "../../src/index.ts";
import { silent } from "../../src/platform/log.ts";

async function open(): Promise<{ readonly node: Node; readonly warnings: readonly string[] }> {
  const warnings: string[] = [];
  const warn = (_: object, message: string): void => void (message.includes("ttl") && warnings.push(message));
  const node = await Node.open({ log: { ...silent, warn } });
  onTestFinished(() => node.close());
  return { node, warnings };
}

const USES_OF_TTL: Readonly<Record<string, (client: Client, ttl: number) => Promise<unknown>>> = {
  "a lock": (client, ttl) => withLock(client, "a", () => {}, { ttl }),
  "a leadership": (client, ttl) => withLeadership(client, "a", () => {}, { ttl }),
  "an ephemeral key": async (client, ttl) => (await putEphemeral(client, "a", "", { ttl })).close(),
  "a session": async (client, ttl) => (await Session.open(client, { ttl })).close(),
};

test.for(Object.entries(USES_OF_TTL))("%s with a ttl from 1,000 on causes one warning", async ([, use]) => {
  const { node, warnings } = await open();
  const client = node.client();
  await use(client, 999);
  expect(warnings).toEqual([]);
  await use(client, 1_000);
  await use(client, 30_000);
  await node.close();
  expect(warnings).toEqual([expect.stringMatching(/ttl is in seconds.* 1000, .* 17 minutes$/)]);
});

test("the hint for ttlMs names the unit of ttl", async () => {
  const client = (await open()).node.client();
  const options = { ttlMs: 30_000 } as object;
  const hint = "unknown option ttlMs: did you mean ttl, in seconds?";
  await expect(withLock(client, "a", () => {}, options)).rejects.toThrow(hint);
  await expect(client.put("a", "", options)).rejects.toThrow(hint);
});

test("a node in the place of a client gets a hint", async () => {
  const { node } = await open();
  // @ts-expect-error
  await expect(withLock(node, "a", () => {})).rejects.toThrow("not a node (is `.client()` missing?)");
});

test.for([
  [{ autopilot: true, discovery: "dns:web-peers" }, "did you mean autopilot.discovery?"],
  [{ certFile: "member.crt" }, "did you mean tls.certFile?"],
  [{ log: { debug() {}, log() {}, warn() {}, error() {} } }, "methods debug, info, warn, error, but it lacks info"],
] as const)("Node.open(%o) says: %s", async ([options, advice]) => {
  await expect(Node.open(options as object)).rejects.toThrow(advice);
});
