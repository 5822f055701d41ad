/**
 * An application that has added a method to `Object.prototype`, as some old libraries do. Prints the responses of its
 * embedded member, and exits.
 */
import { request } from "node:http";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { connect, Node } from "../../src/index.ts";

Object.assign(Object.prototype, {
  isEmpty(this: object) {
    return Object.keys(this).length === 0;
  },
});

const node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0" });
const url = node.clientUrl!.replace("ws:", "http:");

const ask = (path: string, body?: string): Promise<number | undefined> =>
  new Promise((resolve, reject) => {
    const headers = { constructor: "1", ["__proto__"]: "2" };
    const asked = request(url + path, { method: body === undefined ? "GET" : "POST", headers }, (answer) => {
      answer.resume();
      answer.on("end", () => resolve(answer.statusCode));
    });
    asked.on("error", reject);
    asked.end(body);
  });

const responses: Record<string, unknown> = {};
for (const [protocol, endpoint] of [
  ["quorate", node.clientUrl!],
  ["etcd", url],
] as const) {
  const client = await connect({ endpoints: endpoint, protocol });
  await client.put("a", protocol);
  responses[protocol] = (await client.get("a")).kvs[0]?.text();
  await client.close();
}
for (const path of ["/health", "/version", "/metrics", "/readyz", "/readyz/constructor"])
  responses[path] = await ask(path);
responses.gateway = await ask("/v3/kv/range", '{"key":"YQ==","constructor":1,"__proto__":{"limit":"x"}}');

// The metrics that a scrape enables are updated at the next garbage collection.
setFlagsFromString("--expose-gc");
runInNewContext("gc")();
responses["after a collection"] = await ask("/health");
await node.close();
console.log(JSON.stringify(responses));
