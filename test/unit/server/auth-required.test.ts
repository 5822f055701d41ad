/**
 * With authentication enabled, an unauthenticated caller gets nothing, over any transport and for any request.
 *
 * @module-tag slow
 */
import { afterAll, beforeAll, expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { StoreError } from "../../../src/base/errors.ts";
import type { Client } from "../../../src/client/client.ts";
import { connect } from "../../../src/embed/connect.ts";
import { silent } from "../../../src/platform/log.ts";
import { MemoryDisk } from "../../../src/platform/memory-disk.ts";
import { nodeWorld } from "../../../src/platform/node/world.ts";
import {
  CALLS,
  DEFRAGMENT,
  HASH,
  KEEP_ALIVE,
  type Method,
  OBSERVE,
  SNAPSHOT,
  WATCH,
} from "../../../src/protocol/etcd/messages.ts";
import { ANONYMOUS } from "../../../src/protocol/identity.ts";
import { requirementOf } from "../../../src/protocol/request-table.ts";
import type { AuthRequest, Request } from "../../../src/protocol/requests.ts";
import { httpUrl } from "../../../src/protocol/urls.ts";
import { Server } from "../../../src/server/server.ts";
import { WebSocketNetwork } from "../../../src/transport/node/websocket.ts";
import { inProcessClient } from "../../support/in-process-client.ts";
import { seededRandom } from "../../support/random.ts";
import { testSeed } from "../../support/seed.ts";
import { REQUESTS, UnauthenticatedClient } from "../../support/unauthenticated-client.ts";

const key = encodeUtf8("secret");
const name = "root";
/** Canaries: none of these may ever leave the member. The unauthenticated requests do not contain them. */
const CANARIES = { key: "planted-key", value: "planted-value", user: "planted-user", role: "planted-role" };
/** The random keys that the member has generated. One of them signs tokens. */
const drawn: Uint8Array[] = [];

let server: Server;
let client: Client;

beforeAll(async () => {
  const node = nodeWorld({ dir: ".", log: silent });
  const bytes = (length: number): Uint8Array => {
    const random = node.random.bytes(length);
    if (length === 32) drawn.push(random);
    return random;
  };
  const world = { ...node, random: { next: () => node.random.next(), bytes } };
  server = await Server.open(
    { ...world, disk: new MemoryDisk(world), network: new WebSocketNetwork() },
    {
      name: "alone",
      bootstrap: { kind: "alone" },
      listenClientUrl: "ws://127.0.0.1:0",
      // Auto-compaction would add entries to the log.
      autoCompactionRetention: 0,
    },
  );
  const ask = (request: Request): Promise<unknown> => server.handle(request, { timeoutMs: 5_000 });
  await ask({ kind: "put", key, value: encodeUtf8("a value that nobody may see") });
  await ask({ kind: "put", key: encodeUtf8(CANARIES.key), value: encodeUtf8(CANARIES.value) });
  const users: readonly AuthRequest[] = [
    { kind: "userAdd", name, password: "right" },
    { kind: "userGrantRole", name, role: "root" },
    { kind: "userAdd", name: CANARIES.user, password: "right" },
    { kind: "roleAdd", name: CANARIES.role },
    { kind: "userGrantRole", name: CANARIES.user, role: CANARIES.role },
    { kind: "userAdd", name: "powerless", password: "right" },
    { kind: "authEnable" },
  ];
  for (const request of users) await ask(request);
  client = await connect({ endpoints: [server.clientUrl!], protocol: "quorate" });
});

afterAll(async () => {
  await client.close();
  await server.close();
});

/** The gateway's response, as text. */
async function post(path: string, body: string): Promise<string> {
  return (await fetch(`${httpUrl(server.clientUrl!)}/v3${path}`, { method: "POST", body })).text();
}

const calls = CALLS as unknown as Readonly<Record<string, Method<Request, unknown> | undefined>>;

const ways: Readonly<Record<string, (request: Request) => Promise<unknown>>> = {
  "in process": (request) => server.handle(request, { timeoutMs: 5_000 }, ANONYMOUS),
  "over a WebSocket": (request) => client.request(request),
  "through etcd's gateway": async (request) => {
    const call = calls[request.kind];
    // These calls are tested below.
    if (call === undefined) throw new StoreError("UNAUTHENTICATED");
    const text = await post(call.gateway[0]!, JSON.stringify(call.request.toJson(request)));
    if (/user name is empty|authentication failed/.test(text)) throw new StoreError("UNAUTHENTICATED");
  },
};

for (const [way, ask] of Object.entries(ways)) {
  test(`every kind of request is rejected ${way}, and adds no log entry`, async () => {
    const before = server.status().applied;
    const accepted: string[] = [];
    for (const request of REQUESTS) {
      const code = await ask(request).then(
        () => "OK",
        ({ code }: { readonly code: string }) => code,
      );
      if (code !== "UNAUTHENTICATED") accepted.push(`${request.kind}: ${code}`);
    }
    expect(accepted).toEqual(["authStatus: OK"]);
    expect(server.status().applied).toEqual(before);
  });
}

test("a read on the synchronous path is rejected too", () => {
  const read = { kind: "range", key, serializable: true } as const;
  expect(() => server.handleNow(read, ANONYMOUS)).toThrow(expect.objectContaining({ code: "UNAUTHENTICATED" }));
});

test("a watch is rejected, also from a past revision", async () => {
  const watching = (async () => {
    for await (const _ of client.watch("secret", { startRevision: 1 })) return;
  })();
  await expect(watching).rejects.toMatchObject({ code: "UNAUTHENTICATED", message: "etcdserver: user name is empty" });
});

test("probe endpoints need no authentication, and expose no key, value or name", async () => {
  const base = httpUrl(server.clientUrl!);
  for (const page of ["/health", "/readyz", "/livez", "/version", "/metrics"]) {
    const response = await fetch(base + page);
    expect(response.status, page).toBe(200);
    expect(await response.text()).not.toMatch(/secret|nobody may see|root/);
  }
});

test.each([DEFRAGMENT, HASH, SNAPSHOT, KEEP_ALIVE, WATCH, OBSERVE])("etcd's $path is rejected", async ({ gateway }) => {
  const body = { create_request: { key: "cw==" }, name: "cw==" };
  expect(await post(gateway[0]!, JSON.stringify(body))).toMatch(/user name is empty/);
});

// --- every request, also malformed ---

/**
 * Sends the requests for this long, instead of one round: `QUORATE_UNAUTHENTICATED_SECONDS=3600 npx vitest run
 * test/unit/server/auth-required.test.ts -t "without authentication"`. Without `-t`, each of five tests takes this long.
 */
const SECONDS = Number(process.env.QUORATE_UNAUTHENTICATED_SECONDS ?? 0);
/** How often each request is also sent malformed. */
const MALFORMED = 2;

/** The secret as raw bytes, as hexadecimal, and as base64 at each alignment. */
function formsOf(secret: Uint8Array): readonly Buffer[] {
  const inBase64 = [0, 1, 2].map((before) => {
    const text = Buffer.concat([Buffer.alloc(before), secret]).toString("base64");
    return text.slice(before === 0 ? 0 : before + 1, -4);
  });
  return [Buffer.from(secret), ...[Buffer.from(secret).toString("hex"), ...inBase64].map((text) => Buffer.from(text))];
}

/** The secrets that leak to a caller with this token, each with the request that leaked it. */
async function leakedTo(token: string | undefined, chosen?: (kind: string | undefined) => boolean): Promise<string[]> {
  const secrets: [string, Uint8Array][] = Object.entries(CANARIES).map(([what, text]) => [what, encodeUtf8(text)]);
  // Every password hash starts like this.
  secrets.push(["hash", encodeUtf8("$2b$10$")], ...drawn.map((one): [string, Uint8Array] => ["signing key", one]));
  const forms = secrets.flatMap(([what, secret]) => formsOf(secret).map((form) => [what, form] as const));
  const leaked = new Set<string>();
  const heard = (bytes: Uint8Array, asked: string): void => {
    const all = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
    for (const [what, form] of forms) if (all.includes(form)) leaked.add(`${asked}: ${what}`);
  };
  using stranger = new UnauthenticatedClient({
    url: server.clientUrl!,
    random: seededRandom(testSeed()),
    token,
    onReceived: heard,
  });
  const end = performance.now() + SECONDS * 1_000;
  do await stranger.round(MALFORMED, chosen);
  while (performance.now() < end);
  return [...leaked];
}

async function tokenOf(name: string): Promise<string> {
  await using own = inProcessClient({ ...nodeWorld({ dir: "." }), channel: server.channel() });
  return (await own.request({ kind: "authenticate", name, password: "right" })).result.token;
}

test(
  "a caller with read permission sees the secrets over every transport, so a leak would be detected",
  async () => {
    const leaked = await leakedTo(await tokenOf("root"), (kind) => kind === "range" || kind === "userList");
    const ways = ["over a WebSocket", "/etcdserverpb.KV/Range", "/v3/kv/range"];
    expect(leaked).toEqual(expect.arrayContaining(ways.flatMap((way) => [`${way}: key`, `${way}: value`])));
    expect(leaked).toContain("/v3/auth/user/list: user");
  },
  600_000 + SECONDS * 1_000,
);

test.each([
  ["without authentication", undefined],
  ["with a wrong token", `1.1.${Number.MAX_SAFE_INTEGER}.${"0".repeat(64)}`],
])(
  "a caller %s learns nothing, and adds no log entry",
  async (_, token) => {
    const before = server.status().applied;
    expect(await leakedTo(token)).toEqual([]);
    expect(server.status().applied).toBe(before);
  },
  600_000 + SECONDS * 1_000,
);

test(
  "a user without a role learns nothing, and changes no key and no user",
  async () => {
    const token = await tokenOf("powerless");
    const before = server.status().applied;
    /** Any user may grant a lease, for example, and that adds a log entry. */
    const isOpen = (kind: string | undefined): boolean =>
      kind !== undefined && (requirementOf(kind) === "login" || /^lease/.test(kind));
    expect(await leakedTo(token, (kind) => !isOpen(kind))).toEqual([]);
    expect(server.status().applied).toBe(before);
    const state = async (): Promise<unknown> => {
      const all = { kind: "range", key: Uint8Array.of(0), rangeEnd: Uint8Array.of(0) } as const;
      const answers = [await server.handle(all, { timeoutMs: 5_000 })];
      answers.push(await server.handle({ kind: "authStatus" }, { timeoutMs: 5_000 }));
      return answers.map(({ result }) => result);
    };
    const kept = await state();
    expect(await leakedTo(token, isOpen)).toEqual([]);
    expect(await state()).toEqual(kept);
  },
  600_000 + SECONDS * 1_000,
);
