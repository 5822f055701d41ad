/** The calls through the JSON gateway. */
import { once } from "node:events";
import { type IncomingMessage, request } from "node:http";
import { createInterface } from "node:readline";
import { json } from "node:stream/consumers";
import { type Caller, countRead, LEASE_TTL, type Put, total } from "./plan.ts";

/** The longest page that quorate's client asks for. */
const PAGE_KEYS = 4_096;

/** The fields of all responses that the calls read. */
interface Response extends Readonly<Record<"kvs" | "prev_kvs" | "responses" | "keys", readonly Put[]>> {
  readonly events: readonly { readonly kv: Put }[];
  readonly more?: boolean;
  readonly ID: string;
  readonly key: string;
  readonly blob?: string;
}

const base64 = (text: string): string => Buffer.from(text).toString("base64");
const putOf = ({ key, value }: Put): Put => ({ key: base64(key), value: base64(value) });
const bytesOf = (encoded = ""): Buffer => Buffer.from(encoded, "base64");
const readText = ({ key, value }: Put): number => bytesOf(key).toString().length + bytesOf(value).toString().length;
const readBytes = ({ key, value }: Put): number => bytesOf(key).length + bytesOf(value).length;
/** Each prefix ends with a slash, which "0" follows. */
const rangeOf = (prefix: string): object => ({ key: base64(prefix), range_end: base64(`${prefix.slice(0, -1)}0`) });

export function gatewayCaller(endpoint: string): Caller {
  async function send(path: string, body: object): Promise<IncomingMessage> {
    const sent = request(`http://${endpoint}/v3/${path}`, { method: "POST" }).end(JSON.stringify(body));
    const [response] = (await once(sent, "response")) as [IncomingMessage];
    if (response.statusCode !== 200) throw new Error(`${path}: ${JSON.stringify(await json(response))}`);
    return response;
  }
  const post = async (path: string, body: object) => (await json(await send(path, body))) as Response;
  async function stream(path: string, body: object, sizeOf: (result: Partial<Response>) => number, limit?: number) {
    const input = await send(path, body);
    const size = await total(createInterface({ input }), (line) => sizeOf(JSON.parse(line).result), limit);
    input.destroy();
    return size;
  }
  async function withLease(use: (id: string) => Promise<unknown>): Promise<number> {
    const { ID } = await post("lease/grant", { TTL: LEASE_TTL });
    await use(ID);
    await post("lease/revoke", { ID });
    return 1;
  }

  return async (call) => {
    switch (call.op) {
      case "put":
        await post("kv/put", putOf(call));
        return 1;
      case "get": {
        const range = call.prefix ? rangeOf(call.key) : { key: base64(call.key) };
        const sort = call.byValue ? { sort_target: "VALUE", sort_order: "ASCEND" } : {};
        const { kvs } = await post("kv/range", { ...range, ...sort, keys_only: call.keysOnly });
        return countRead(kvs, call.asBytes ? readBytes : readText);
      }
      case "list":
        for (let [size, from] = [0, call.key]; ;) {
          const { kvs, more } = await post("kv/range", { ...rangeOf(call.key), key: base64(from), limit: PAGE_KEYS });
          size += countRead(kvs, readText);
          if (!more) return size;
          from = `${atob(kvs.at(-1)!.key)}\0`;
        }
      case "delete":
        return countRead((await post("kv/deleterange", { ...rangeOf(call.key), prev_kv: true })).prev_kvs, readText);
      case "txn": {
        const compare = [{ key: base64(call.key), target: "VERSION", version: 0 }];
        const success = call.puts.map((put) => ({ request_put: putOf(put) }));
        return (await post("kv/txn", { compare, success })).responses.length;
      }
      case "watch": {
        const body = { create_request: { ...rangeOf(call.key), start_revision: call.revision } };
        return stream("watch", body, ({ events = [] }) => countRead(events, ({ kv }) => readText(kv)), call.count);
      }
      case "lease":
        return withLease((ID) => post("lease/keepalive", { ID }));
      case "revoke": {
        const { keys } = await post("lease/timetolive", { ID: call.lease, keys: true });
        await post("lease/revoke", { ID: call.lease });
        return keys.length;
      }
      case "lock":
        // The revoke unlocks.
        return withLease((lease) => post("lock/lock", { name: base64(call.key), lease }));
      case "compact":
        await post("kv/compaction", { revision: call.revision, physical: true });
        return 1;
      case "hash":
        await post("maintenance/hash", {});
        return 1;
      case "snapshot":
        return stream("maintenance/snapshot", {}, ({ blob = "" }) => Buffer.byteLength(blob, "base64"));
      case "config":
        throw new Error("the gateway has no ConfigWatcher");
    }
  };
}
