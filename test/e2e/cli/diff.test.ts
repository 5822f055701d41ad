import { expect, test } from "vitest";
import { op } from "../../../src/client/txn.ts";
import { quorate } from "../../support/cli.ts";
import { openNode } from "../../support/node.ts";

test("prints a one-line error if either cluster is unreachable", async () => {
  const one = await openNode();
  const none = "127.0.0.1:1";
  for (const [from, to] of [[one.clientUrl!, none] as const, [none, one.clientUrl!] as const]) {
    const ran = await quorate(["diff", "--from", from, "--to", to]);
    expect(ran).toMatchObject({ code: 2, stdout: "" });
    expect(ran.stderr).toMatch(/^Error: quorate: no endpoint could be reached: .*\n$/);
  }
});

test("diff names each key that is missing, extra, changed or on a lease in one cluster only", async () => {
  const [one, two] = [await openNode(), await openNode()];
  const [from, to] = [one.client(), two.client()];
  const diff = (...args: string[]) =>
    quorate(["diff", "--from", one.clientUrl!, "--to", two.clientUrl!, "--settle", "100ms", ...args]);
  // Several slices, at other revisions.
  await to.put("other", "1");
  const value = "x".repeat(1_000);
  for (const client of [from, to]) {
    for (let i = 0; i < 1_500; i += 100) {
      const puts = Array.from({ length: 100 }, (_, j) => op.put(`key/${i + j}`, value));
      await client
        .txn()
        .then(...puts)
        .commit();
    }
  }
  expect(await diff("--prefix", "key/")).toEqual({
    code: 0,
    stderr: "",
    stdout: "--from: 1500 keys, 0 with leases; --to: 1500 keys, 0 with leases\nno difference\n",
  });

  const { id: lease } = await from.lease.grant(60);
  await from.put("key/1000", value, { lease });
  await from.put("key/999", "new");
  await to.delete("key/7");
  expect(await diff()).toEqual({
    code: 1,
    stderr: "",
    stdout:
      "! key/1000\n- key/7\n~ key/999\n+ other\n--from: 1500 keys, 1 with leases; --to: 1500 keys, 0 with leases\n" +
      "4 different: 1 missing, 1 extra, 1 with different values, 1 with a lease in only one cluster\n",
  });
  const { code, stdout } = await diff("--json", "--prefix", "key/7");
  expect([code, JSON.parse(stdout)]).toEqual([
    1,
    {
      from: { keys: 111, leased: 0 },
      to: { keys: 110, leased: 0 },
      different: 1,
      missing: 1,
      extra: 0,
      value: 0,
      lease: 0,
      found: [{ key: Buffer.from("key/7").toString("base64"), difference: "missing" }],
    },
  ]);
});

test("diff compares large values, however many of them differ", async () => {
  const [one, two] = [await openNode(), await openNode()];
  const client = one.client();
  const value = new Uint8Array(1_500_000);
  for (let i = 10; i < 34; i++) await client.put(`key/${i}`, value);
  const { code, stdout, stderr } = await quorate([
    ...["diff", "--from", one.clientUrl!, "--to", two.clientUrl!, "--settle", "10ms"],
  ]);
  expect([code, stderr]).toEqual([1, ""]);
  expect(stdout).toContain("24 different: 24 missing");
  // `get` paginates too, and prints the pages as one response.
  const some = await quorate([
    "get",
    "key/",
    "--prefix",
    "--keys-only",
    "--limit",
    "20",
    "--endpoints",
    one.clientUrl!,
  ]);
  const keys = Array.from({ length: 20 }, (_, i) => `key/${10 + i}`);
  expect(some).toEqual({ code: 0, stdout: `${keys.join("\n\n")}\n\n`, stderr: "" });
});
