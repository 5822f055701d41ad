/**
 * Differential test of authentication and RBAC: random programs run on quorate and on a real etcd, through the JSON
 * gateway. Each call is anonymous, has an invalid token, or comes from an authenticated user. The responses must be
 * equal, including error messages.
 *
 * @module-tag nightly
 */
import { Agent, request as httpRequest } from "node:http";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { silent } from "../../../src/platform/log.ts";
import { MemoryDisk } from "../../../src/platform/memory-disk.ts";
import { bcryptPasswords } from "../../../src/platform/node/passwords.ts";
import { nodeWorld } from "../../../src/platform/node/world.ts";
import { Server } from "../../../src/server/server.ts";
import { WebSocketNetwork } from "../../../src/transport/node/websocket.ts";
import { realEtcd } from "../../support/real-etcd.ts";
import { testSeed } from "../../support/seed.ts";
import { Etcd } from "./etcd.ts";

type Json = Readonly<Record<string, unknown>>;

interface Store extends AsyncDisposable {
  post(path: string, body: object, headers: Readonly<Record<string, string>>): Promise<string>;
}

class Quorate implements Store {
  readonly #server: Server;
  readonly #agent = new Agent({ keepAlive: true, maxSockets: 1 });

  private constructor(server: Server) {
    this.#server = server;
  }

  static async start(): Promise<Quorate> {
    const world = nodeWorld({ dir: ".", log: silent });
    const { clock, random } = world;
    const server = await Server.open(
      {
        ...world,
        passwords: bcryptPasswords(4),
        disk: new MemoryDisk({ clock, random }),
        network: new WebSocketNetwork(),
      },
      { name: "default", bootstrap: { kind: "alone" }, listenClientUrl: "ws://127.0.0.1:0" },
    );
    return new Quorate(server);
  }

  post(path: string, body: object, headers: Readonly<Record<string, string>>): Promise<string> {
    const url = `http://${new URL(this.#server.clientUrl!).host}${path}`;
    return new Promise((resolve, reject) => {
      const call = httpRequest(url, { agent: this.#agent, method: "POST", headers }, async (reply) => {
        let text = "";
        for await (const part of reply.setEncoding("utf8")) text += part;
        resolve(text);
      });
      call.on("error", reject);
      call.end(JSON.stringify(body));
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#agent.destroy();
    await this.#server.close();
  }
}

// --- programs ---

interface Step {
  /** A user name. "" is anonymous, and "?" has an invalid token. */
  readonly by: string;
  readonly path: string;
  readonly body: Json;
}

const seed = testSeed();
const base64 = (text: string): string => Buffer.from(text, "latin1").toString("base64");

const user = fc.constantFrom("root", "a", "b", "c");
/** Authentication could not be disabled again if `root` had no password. */
const other = fc.constantFrom("a", "b", "c");
const role = fc.constantFrom("root", "r", "s");
const password = fc.constantFrom("x", "y", "");
const key = fc.constantFrom("a", "b", "c", "d", "e").map(base64);
const end = fc.constantFrom("", "b", "c", "e", "\0", "a\0").map(base64);
const range = fc.record({ key, range_end: end });
/** Each key has one range end. test/unit/server/permissions.test.ts has the other cases. */
const permission = fc
  .constantFrom(["a", ""], ["b", "d"], ["c", "\0"], ["d", "e"], ["\0", "\0"], ["e", "b"], ["", ""])
  .map(([from, to]) => ({ key: base64(from!), range_end: base64(to!) }));
const lease = fc.constantFrom("7", "8");
const flag = fc.boolean();

const put = fc.record({
  key,
  value: fc.constantFrom("1", "2").map(base64),
  prev_kv: flag,
  lease: fc.oneof({ weight: 4, arbitrary: fc.constant("0") }, { weight: 1, arbitrary: lease }),
});
const deletion = fc.record({ key, range_end: end, prev_kv: flag });
const read = fc.record({ key, range_end: end, serializable: flag });
const { txn } = fc.letrec<{ txn: Json; op: Json }>((tie) => ({
  txn: fc.record({
    compare: fc.array(
      range.map((one) => ({ ...one, target: "VERSION", result: "GREATER", version: "0" })),
      { maxLength: 1 },
    ),
    success: fc.array(tie("op"), { minLength: 1, maxLength: 2 }),
    failure: fc.array(tie("op"), { maxLength: 2 }),
  }),
  op: fc.oneof(
    { depthSize: "small", withCrossShrink: true },
    read.map((request_range) => ({ request_range })),
    put.map((request_put) => ({ request_put })),
    deletion.map((request_delete_range) => ({ request_delete_range })),
    tie("txn").map((request_txn) => ({ request_txn })),
  ),
}));

const asked = <T extends object>(weight: number, path: string, body: fc.Arbitrary<T>) => ({
  weight,
  arbitrary: body.map((one): Omit<Step, "by"> => ({ path: `/v3/${path}`, body: one as Json })),
});
const none = fc.constant({});

const call = fc.oneof(
  asked(2, "auth/status", none),
  asked(2, "auth/enable", none),
  asked(1, "auth/disable", none),
  asked(8, "auth/authenticate", fc.record({ name: user, password })),
  asked(3, "auth/user/add", fc.record({ name: fc.oneof(user, fc.constant("")), password })),
  asked(1, "auth/user/add", fc.record({ name: other, options: fc.constant({ no_password: true }) })),
  asked(3, "auth/user/get", fc.record({ name: user })),
  asked(1, "auth/user/list", none),
  asked(1, "auth/user/delete", fc.record({ name: user })),
  asked(2, "auth/user/changepw", fc.record({ name: other, password })),
  asked(1, "auth/user/changepw", fc.record({ name: user, password: fc.constantFrom("x", "y") })),
  asked(4, "auth/user/grant", fc.record({ user, role })),
  asked(2, "auth/user/revoke", fc.record({ name: user, role })),
  asked(2, "auth/role/add", fc.record({ name: fc.oneof(role, fc.constant("")) })),
  asked(3, "auth/role/get", fc.record({ role })),
  asked(1, "auth/role/list", none),
  asked(1, "auth/role/delete", fc.record({ role })),
  asked(
    8,
    "auth/role/grant",
    fc.record({
      name: role,
      perm: fc
        .tuple(permission, fc.constantFrom("READ", "WRITE", "READWRITE"))
        .map(([one, permType]) => ({ ...one, permType })),
    }),
  ),
  asked(1, "auth/role/grant", fc.record({ name: role })),
  asked(
    3,
    "auth/role/revoke",
    fc.tuple(role, permission).map(([one, which]) => ({ role: one, ...which })),
  ),
  asked(10, "kv/range", read),
  asked(10, "kv/put", put),
  asked(6, "kv/deleterange", deletion),
  asked(10, "kv/txn", txn),
  asked(1, "kv/compaction", fc.constant({ revision: "1" })),
  asked(
    2,
    "lease/revoke",
    lease.map((ID) => ({ ID })),
  ),
  asked(
    2,
    "lease/keepalive",
    lease.map((ID) => ({ ID })),
  ),
  asked(2, "lease/timetolive", fc.record({ ID: lease, keys: flag })),
  asked(2, "lease/leases", none),
  asked(1, "cluster/member/list", none),
  asked(1, "maintenance/status", none),
  asked(1, "maintenance/alarm", fc.constantFrom({}, { action: "DEACTIVATE", alarm: "NOSPACE" })),
  asked(1, "maintenance/defragment", none),
);
const by = fc.oneof(
  { weight: 1, arbitrary: fc.constantFrom("", "?") },
  { weight: 3, arbitrary: fc.constant("root") },
  { weight: 6, arbitrary: fc.constantFrom("a", "b", "c") },
);
/** In quorate a lease belongs to its user, in etcd it does not. `root` may use every lease in both. */
const grant = fc.record({
  by: fc.constant("root"),
  path: fc.constant("/v3/lease/grant"),
  body: lease.map((ID) => ({ TTL: "600", ID })),
});
const step: fc.Arbitrary<Step> = fc.oneof(
  { weight: 12, arbitrary: fc.tuple(by, call).map(([who, what]) => ({ by: who, ...what })) },
  { weight: 1, arbitrary: grant },
);

const login = (name: string): Step => ({ by: "", path: "/v3/auth/authenticate", body: { name, password: "x" } });
const stepOf = (path: string, body: Json): Step => ({ by: "root", path: `/v3/${path}`, body });
/** Authenticated users with one role each. */
const READY: readonly Step[] = [
  ...["root", "a", "b", "c"].map((name) => stepOf("auth/user/add", { name, password: "x" })),
  ...["r", "s"].map((name) => stepOf("auth/role/add", { name })),
  stepOf("auth/user/grant", { user: "root", role: "root" }),
  stepOf("auth/user/grant", { user: "a", role: "r" }),
  stepOf("auth/user/grant", { user: "b", role: "s" }),
  stepOf("auth/enable", {}),
  ...["root", "a", "b", "c"].map(login),
];

// --- two stores ---

class Pair implements AsyncDisposable {
  readonly #stores: readonly [etcd: Store, quorate: Store];
  readonly #tokens: readonly Map<string, string>[] = [new Map(), new Map()];

  constructor(etcd: Store, quorate: Store) {
    this.#stores = [etcd, quorate];
  }

  async ask(step: Step): Promise<void> {
    const [etcd, quorate] = await Promise.all(this.#stores.map((store, side) => this.#ask(store, side, step)));
    expect(quorate, JSON.stringify(step)).toEqual(etcd);
  }

  async #ask(store: Store, side: number, { by, path, body }: Step): Promise<Json> {
    const token = by === "?" ? "wrong" : this.#tokens[side]!.get(by);
    const text = await store.post(path, body, token === undefined ? {} : { authorization: token });
    const response = JSON.parse(text) as Json & { result?: Json };
    if (typeof response.token === "string") this.#tokens[side]!.set(String(body.name), response.token);
    return comparable(path, response);
  }

  /** Removes all users and keys. Revisions continue, equal in both stores. */
  async clear(): Promise<void> {
    for (const [side, store] of this.#stores.entries()) {
      const post = async (path: string, body: object): Promise<Json> =>
        JSON.parse(await store.post(path, body, { authorization: this.#tokens[side]!.get("root") ?? "" })) as Json;
      // While authentication is enabled, the user `root` always has the role `root`.
      for (const name of ["x", "y", ""]) {
        const { token } = await post("/v3/auth/authenticate", { name: "root", password: name });
        if (typeof token === "string") this.#tokens[side]!.set("root", token);
      }
      const { code, message } = await post("/v3/auth/disable", {});
      if (code !== undefined) throw new Error(`users cannot be switched off: ${String(message)}`);
      const { users = [] } = (await post("/v3/auth/user/list", {})) as { users?: string[] };
      for (const name of users) await post("/v3/auth/user/delete", { name });
      const { roles = [] } = (await post("/v3/auth/role/list", {})) as { roles?: string[] };
      for (const role of roles) await post("/v3/auth/role/delete", { role });
      for (const ID of ["7", "8"]) await post("/v3/lease/revoke", { ID });
      await post("/v3/kv/deleterange", { key: "AA==", range_end: "AA==" });
      this.#tokens[side]!.clear();
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const store of this.#stores) await store[Symbol.asyncDispose]();
  }
}

/** What must be the same: everything but ids, terms, sizes, times and tokens. */
function comparable(path: string, response: Json & { result?: Json }): Json {
  const { header, token, error, details, ...rest } = response.result ?? response;
  const revision = (header as Json | undefined)?.revision;
  if (path.endsWith("/status") && path.includes("maintenance")) return { isAnswered: rest.code === undefined };
  if (path.endsWith("/member/list")) return { isAnswered: rest.code === undefined, message: rest.message };
  if (Array.isArray(rest.leases))
    return { leases: (rest.leases as { ID: string }[]).map(({ ID }) => ID).sort(), revision };
  if ("TTL" in rest) return { ...rest, TTL: Number(rest.TTL) > 0, revision };
  return { ...rest, revision, hasToken: token !== undefined };
}

const binary = realEtcd();
const PROGRAMS = Number(process.env.QUORATE_ETCD_OPERATIONS ?? 4_000) / 40;

test.skipIf(binary === undefined)(
  `authentication and RBAC behave as in etcd (needs etcd 3.5 or newer) (seed ${seed})`,
  async () => {
    await using pair = new Pair(await Etcd.start(binary!, ["--bcrypt-cost", "4"]), await Quorate.start());
    await fc.assert(
      fc.property(fc.boolean(), fc.array(step, { maxLength: 60, size: "max" }), async (isReady, steps) => {
        await pair.clear();
        for (const one of isReady ? READY : []) await pair.ask(one);
        for (const one of steps) await pair.ask(one);
      }),
      { seed, numRuns: PROGRAMS, plugins: [fc.interruptAfterTimeLimit(200_000)] },
    );
  },
  600_000,
);
