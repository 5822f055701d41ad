/** etcd's JSON gateway on a real member's client port, called as `curl` would. */
import { once } from "node:events";
import { type IncomingMessage, request } from "node:http";
import { afterAll, describe, expect, test } from "vitest";
import { VERSION } from "../../../src/base/version.ts";
import { openNode } from "../../support/node.ts";

const member = await openNode({}, afterAll);
const url = member.clientUrl!.replace("ws:", "http:");

const base64 = (text: string): string => Buffer.from(text).toString("base64");

async function post(path: string, body: string | object, headers: Record<string, string> = {}) {
  const text = typeof body === "string" ? body : JSON.stringify(body);
  const response = await fetch(url + path, { method: "POST", body: text, headers });
  return { status: response.status, json: (await response.json()) as Record<string, unknown> };
}

/** The lines of a streamed response. The request body is already complete. */
async function* lines(path: string, body: string | object): AsyncGenerator<Record<string, Record<string, unknown>>> {
  const json = typeof body === "string" ? body : JSON.stringify(body);
  const response = await fetch(url + path, { method: "POST", body: json });
  let text = "";
  for await (const part of response.body!) {
    text += Buffer.from(part).toString();
    for (let end = text.indexOf("\n"); end >= 0; end = text.indexOf("\n")) {
      yield JSON.parse(text.slice(0, end));
      text = text.slice(end + 1);
    }
  }
}

describe("a call", () => {
  test.each(["/v3", "/v3beta"])("is served under %s, with integers as strings and zero values omitted", async (v3) => {
    const written = await post(`${v3}/kv/put`, { key: base64(v3), value: base64("b") });
    expect(written).toMatchObject({ status: 200, json: { header: { revision: expect.stringMatching(/^\d+$/) } } });
    const { revision } = written.json.header as Record<string, string>;
    const read = await post(`${v3}/kv/range`, { key: base64(v3) });
    const kv = { key: base64(v3), value: base64("b"), create_revision: revision, mod_revision: revision, version: "1" };
    expect(read.json).toEqual({ header: read.json.header, kvs: [kv], count: "1" });
  });

  test("accepts 64-bit ids as bare numbers", async () => {
    const id = "7587848390817726465";
    expect((await post("/v3/lease/grant", `{"TTL": 30, "ID": ${id}}`)).json).toMatchObject({ ID: id, TTL: "30" });
    await post("/v3/kv/put", `{"key": "${base64("leased")}", "lease": ${id}}`);
    expect((await post("/v3/kv/lease/timetolive", `{"ID": ${id}, "keys": true}`)).json).toMatchObject({
      keys: [base64("leased")],
    });
    expect((await post("/v3/lease/revoke", { ID: id })).status).toBe(200);
  });

  test.each([
    ["/v3/kv/put", { value: "" }, 400, 3, "etcdserver: key is not provided"],
    ["/v3/lease/revoke", { ID: 5 }, 404, 5, "etcdserver: requested lease not found"],
    ["/v3/kv/range", { key: "YQ==", sort_order: "UP" }, 400, 3, "etcdserver: invalid sort option"],
    ["/v3/auth/authenticate", { name: "root" }, 400, 9, "etcdserver: authentication is not enabled"],
    ["/v3/maintenance/downgrade", {}, 501, 12, "quorate: the cluster version cannot be downgraded"],
    ["/v3/nothing", {}, 404, 5, "Not Found"],
  ])("%s %j is rejected as in etcd", async (path, body, status, code, message) => {
    expect(await post(path, body)).toEqual({ status, json: { error: message, code, message, details: [] } });
  });

  test("returns a large response in full", async () => {
    const value = base64("x".repeat(12_000));
    const keys = Array.from({ length: 100 }, (_, i) => base64(`large/${100 + i}`));
    await post("/v3/kv/txn", { success: keys.map((key) => ({ request_put: { key, value } })) });
    const { json } = await post("/v3/kv/range", { key: base64("large/"), range_end: base64("large0") });
    const kvs = json.kvs as readonly Record<string, string>[];
    expect(kvs.map(({ key }) => key)).toEqual(keys);
    expect(kvs.every((kv) => kv.value === value)).toBe(true);
    expect(json).toMatchObject({ count: "100", header: { revision: expect.any(String) } });
  });

  test("sends a large range with its length, because some clients parse only one HTTP chunk", async () => {
    const client = member.client();
    await Promise.all(Array.from({ length: 2_100 }, (_, i) => client.put(`hosts/é${i}`, "über")));
    const body = JSON.stringify({ key: base64("hosts/"), range_end: base64("hosts0") });
    const response = await fetch(`${url}/v3/kv/range`, { method: "POST", body });
    const text = await response.text();
    expect(response.headers.get("content-length")).toBe(String(Buffer.byteLength(text)));
    expect(JSON.parse(text).kvs).toHaveLength(2_100);
  });

  test("from an origin that is not allowed is rejected", async () => {
    const response = await fetch(`${url}/v3/kv/put`, {
      method: "POST",
      body: "{}",
      headers: { origin: "http://evil" },
    });
    expect(response.status).toBe(403);
  });
});

test("/version has whole numbers, as Patroni and Python's clients need", async () => {
  const version = (await (await fetch(`${url}/version`)).json()) as Record<string, string>;
  expect(version.etcdserver).toMatch(/^3\.\d+\.\d+$/);
  expect(version.etcdcluster).toMatch(/^3\.\d+\.0$/);
  expect(version.quorate).toBe(VERSION);
});

describe("a stream", () => {
  test("of events continues after the request body ends", async () => {
    const watch = lines("/v3/watch", { create_request: { key: base64("watched") } });
    expect((await watch.next()).value.result).toMatchObject({ created: true });
    await post("/v3/kv/put", { key: base64("watched"), value: base64("1") });
    expect((await watch.next()).value.result).toMatchObject({ events: [{ kv: { value: base64("1") } }] });
    await watch.return(undefined);
  });

  test("of events gets its headers only when the watch exists", async () => {
    const asked = request(`${url}/v3/watch`, { method: "POST" });
    const responded = once(asked, "response") as Promise<[IncomingMessage]>;
    asked.flushHeaders();
    expect(await Promise.race([responded, post("/v3/kv/put", { key: base64("late") })])).toHaveProperty("json");
    asked.write(JSON.stringify({ create_request: { key: base64("late") } }));
    const [response] = await responded;
    expect(String((await once(response, "data"))[0])).toContain('"created":true');
    asked.destroy();
  });

  test("of events closes when its only watcher is cancelled", async () => {
    const { json } = await post("/v3/kv/put", { key: base64("old") });
    const { revision } = json.header as Record<string, string>;
    await post("/v3/kv/compaction", { revision });
    const said = [];
    for await (const { result } of lines("/v3/watch", { create_request: { key: base64("old"), start_revision: 1 } })) {
      said.push(result);
    }
    expect(said).toEqual([
      expect.objectContaining({ created: true }),
      expect.objectContaining({ canceled: true, compact_revision: revision }),
    ]);
  });

  test("of events continues for its other watchers after a compacted one is cancelled", async () => {
    const { json } = await post("/v3/kv/put", { key: base64("older") });
    const { revision } = json.header as Record<string, string>;
    await post("/v3/kv/compaction", { revision });
    const asked = request(`${url}/v3/watch`, { method: "POST" });
    const ask = (body: object): boolean => asked.write(JSON.stringify(body));
    ask({ create_request: { key: base64("older"), start_revision: 1, watch_id: 5 } });
    ask({ create_request: { key: base64("live"), watch_id: 6 } });
    const [answer] = (await once(asked, "response")) as [IncomingMessage];
    let said = "";
    answer.setEncoding("utf8").on("data", (text: string) => {
      said += text;
    });
    await expect.poll(() => said).toContain("compact_revision");
    ask({ cancel_request: { watch_id: 5 } });
    await expect.poll(() => said.match(/"canceled":true/g)).toHaveLength(2);
    asked.end();
    await post("/v3/kv/put", { key: base64("live"), value: base64("news") });
    await expect.poll(() => said).toContain(base64("news"));
    asked.destroy();
  });

  test.each([
    ['"1799067600123456789"', "1799067600123456789"],
    ["-9223372036854775808", "-9223372036854775808"],
    ["1.7990676001235e+18", "1799067600123500000"],
  ])("of events keeps the watch id %s exact", async (written, watch_id) => {
    const create = `{"create_request": {"key": "YQ==", "watch_id": ${written}}}`;
    const said = [];
    for await (const { result } of lines("/v3/watch", create + JSON.stringify({ cancel_request: { watch_id } }))) {
      said.push(result);
      // Otherwise a cancellation that misses its watcher would hang the test.
      expect(result).toMatchObject({ watch_id });
    }
    expect(said).toMatchObject([{ created: true }, { canceled: true }]);
  });

  test("of events closes after a rejection, which has the id -1, if a compacted watcher has that id too", async () => {
    const { json } = await post("/v3/kv/put", { key: base64("oldest") });
    await post("/v3/kv/compaction", { revision: (json.header as Record<string, string>).revision });
    const asked = request(`${url}/v3/watch`, { method: "POST" });
    const create = JSON.stringify({ create_request: { key: base64("oldest"), start_revision: 1, watch_id: -1 } });
    asked.write(create);
    const [answer] = (await once(asked, "response")) as [IncomingMessage];
    let said = "";
    answer.setEncoding("utf8").on("data", (text: string) => {
      said += text;
    });
    await expect.poll(() => said).toContain("compact_revision");
    asked.end(create);
    await once(answer, "end");
    expect(said).toContain("duplicate watch ID");
  });

  test("of keep-alives responds, then closes", async () => {
    await post("/v3/lease/grant", { TTL: 30, ID: 77 });
    const said = [];
    for await (const { result } of lines("/v3/lease/keepalive", { ID: 77 })) said.push(result);
    expect(said).toEqual([expect.objectContaining({ ID: "77", TTL: "30" })]);
  });
});
