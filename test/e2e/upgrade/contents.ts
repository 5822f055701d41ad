/** The contents of an earlier release's store, which every later release must preserve. */
import { join } from "node:path";
import { toHex } from "../../../src/base/bytes.ts";
import { StoredKeyValue } from "../../../src/client/kv.ts";
import type { Client } from "../../../src/index.ts";
import { PASSWORD } from "../../support/users.ts";

export const ROOT = { username: "root", password: PASSWORD };

/** The options of the recorded replica with the autopilot. */
export const REPLICA = {
  name: "second",
  listenPeerUrl: "ws://127.0.0.1:0",
  autopilot: { voters: 1, closeTimeoutMs: 60_000 },
};

/** The options of the recorded replica that is sealed. */
export const sealedOptions = (root: string, dir = "sealed") => ({
  name: "sealed",
  dir: join(root, dir),
  listenClientUrl: "ws://127.0.0.1:0",
  listenPeerUrl: "ws://127.0.0.1:0",
  autopilot: true,
  backup: { url: `file:${join(root, "target")}` },
});

/** Reads the store's contents as JSON, without the fields that change at each start. */
export async function contentsOf(client: Client, revisions: readonly number[]): Promise<unknown> {
  const all = { key: Uint8Array.of(0), rangeEnd: Uint8Array.of(0) };
  const ask = client.request.bind(client);
  const { users } = (await ask({ kind: "userList" })).result;
  const { roles } = (await ask({ kind: "roleList" })).result;
  const answers = {
    now: await ask({ kind: "range", ...all }),
    before: await Promise.all(revisions.map((revision) => ask({ kind: "range", ...all, revision }))),
    hash: (await ask({ kind: "hashKv" })).result.hash,
    leases: (await client.lease.details()).leases.map(({ id, grantedTtl, keys }) => ({ id, grantedTtl, keys })),
    users: await Promise.all(users.map((name) => ask({ kind: "userGet", name }))),
    roles: await Promise.all(roles.map((name) => ask({ kind: "roleGet", name }))),
    alarms: (await ask({ kind: "alarm", action: "get" })).result,
  };
  return JSON.parse(
    JSON.stringify(answers, function (name, value: unknown) {
      if (name === "header") return undefined;
      // The key-values of a long response have a `toJSON`, which would turn their bytes into text.
      if (this[name] instanceof StoredKeyValue) return { ...this[name] };
      if (typeof value === "bigint") return String(value);
      if (!(value instanceof Uint8Array)) return value;
      return value.length > 1_000 ? `${value.length} bytes` : toHex(value);
    }),
  );
}
