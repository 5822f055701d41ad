/** Helpers for etcd's lock and election services. Each call is one request that a member executes. */
import { encodeUtf8 } from "../../src/base/bytes.ts";
import type { LeaseId } from "../../src/base/ids.ts";
import { type RequestOptions, StoredKeyValue } from "../../src/client/kv.ts";
import type { ClientView } from "../../src/client/namespace.ts";
import type { LeaderKey } from "../../src/protocol/requests.ts";

type Name = string | Uint8Array;
const toBytes = (name: Name): Uint8Array => (typeof name === "string" ? encodeUtf8(name) : name);
type Waiting = RequestOptions & { readonly lease?: LeaseId | undefined };

/** `client` may be a namespace. */
export function services(client: ClientView) {
  /** The longest timeout that a timer supports, because the wait for a lock may be long. */
  const withLongTimeout = ({ signal, timeoutMs = 2_000_000_000 }: Waiting): RequestOptions => ({ signal, timeoutMs });
  return {
    async lock(name: Name, options: Waiting = {}) {
      const request = { kind: "lock", name: toBytes(name), lease: options.lease } as const;
      const { header, result } = await client.request(request, withLongTimeout(options));
      return { header, key: result.key, token: result.token };
    },
    async unlock(key: Name) {
      return { header: (await client.request({ kind: "unlock", key: toBytes(key) })).header };
    },
    async campaign(name: Name, value: Name, options: Waiting = {}) {
      const { lease } = options;
      const request = { kind: "campaign", name: toBytes(name), value: toBytes(value), lease } as const;
      const { header, result } = await client.request(request, withLongTimeout(options));
      return { header, leader: result.leader };
    },
    async proclaim(leader: LeaderKey | undefined, value: Name) {
      return { header: (await client.request({ kind: "proclaim", leader, value: toBytes(value) })).header };
    },
    async resign(leader: LeaderKey | undefined) {
      return { header: (await client.request({ kind: "resign", leader })).header };
    },
    async leader(name: Name) {
      const { header, result } = await client.request({ kind: "leader", name: toBytes(name) } as const);
      return { header, kv: new StoredKeyValue(result.kv) };
    },
  };
}
