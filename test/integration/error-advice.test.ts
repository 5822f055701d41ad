/**
 * Tests the advice in docs/reference/errors.md: provoke each error, follow its advice, and expect success. This file
 * uses real members. Errors that need faults or minutes are in error-advice-simulated.ts, and those that need processes are
 * listed at the end.
 *
 * @module-tag slow
 */
import { readFileSync } from "node:fs";
import { mkdtemp, rm, truncate } from "node:fs/promises";
import { connect as connectTcp, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { ERRORS, type ErrorCode } from "../../src/base/errors.ts";
import {
  type Client,
  ConfigWatcher,
  connect,
  Election,
  leaseId,
  type MemberId,
  Mutex,
  memberId,
  Node,
  op,
  restoreSnapshot,
  Session,
  StoreError,
  saveSnapshot,
} from "../../src/index.ts";
import { listen } from "../support/listen.ts";
import { freeBlock } from "../support/ports.ts";
import { services } from "../support/queue-services.ts";
import { type AdviceCase, SIMULATED, Stage, until } from "./error-advice-simulated.ts";

interface Place {
  readonly root: string;
  readonly node: Node;
  readonly client: Client;
  readonly session: Session;
  readonly second: Second;
  /** A member with a small quota. */
  readonly full: Node;
}

/** A second member that joins and leaves. */
class Second {
  readonly dir: string;
  readonly url: string;
  readonly #cluster: string;
  id: MemberId | undefined;
  node: Node | undefined;

  constructor(dir: string, url: string, cluster: string) {
    this.dir = dir;
    this.url = url;
    this.#cluster = cluster;
  }

  async start(): Promise<void> {
    const { dir, url } = this;
    this.node = await Node.open({
      dir,
      name: "second",
      listenPeerUrl: url,
      listenClientUrl: "ws://127.0.0.1:0",
      join: { endpoints: [this.#cluster] },
    });
  }
}

function asNumber(value: unknown): number {
  if (typeof value !== "number") throw new TypeError("no number");
  return value;
}

const ORIGIN = "https://proxy.example";
const LEASE = leaseId(7n);
/** A member with another name. */
const OTHER = {
  name: "other",
  clusterToken: "others",
  peers: [{ name: "other", peerUrl: `ws://127.0.0.1:${await freeBlock(1)}` }],
};
const ANY_KEY = Uint8Array.of(97);
const FROM_A_TO_B = { type: "readwrite", key: ANY_KEY, rangeEnd: Uint8Array.of(98) } as const;
const gets = (count: number) => Array.from({ length: count }, () => op.get("a"));

const CASES: Partial<Record<ErrorCode, AdviceCase<Place>>> = {
  EMPTY_KEY: {
    advice: "Correct the request",
    provoke: ({ client }) => client.put("", "1"),
    follow: ({ client }) => client.put("a", "1"),
  },
  KEY_NOT_FOUND: {
    advice: "Correct the request",
    provoke: ({ client }) => client.put("absent", "", { ignoreValue: true }),
    follow: ({ client }) => client.put("absent", "now there"),
  },
  VALUE_PROVIDED: {
    advice: "Correct the request",
    provoke: ({ client }) => client.put("a", "2", { ignoreValue: true }),
    follow: ({ client }) => client.put("a", "", { ignoreValue: true }),
  },
  LEASE_PROVIDED: {
    advice: "Correct the request",
    provoke: ({ client }) => client.put("a", "2", { lease: LEASE, ignoreLease: true }),
    follow: ({ client }) => client.put("a", "2", { ignoreLease: true }),
  },
  TOO_MANY_OPS: {
    advice: "Correct the request",
    provoke: ({ client }) =>
      client
        .txn()
        .then(...gets(129))
        .commit(),
    follow: ({ client }) =>
      client
        .txn()
        .then(...gets(128))
        .commit(),
  },
  TOO_MANY_KEYS: {
    advice: "read and delete large ranges outside of a transaction",
    provoke: async () => {
      await using node = await Node.open({ maxTxnKeys: 1 });
      const client = node.client();
      await client.txn().then(op.put("k/1", ""), op.put("k/2", "")).commit();
      const error = await client
        .txn()
        .then(op.delete("k/", { prefix: true }))
        .commit()
        .catch((reason: unknown) => reason);
      expect((await client.delete("k/", { prefix: true })).deleted).toBe(2);
      throw error;
    },
    follow: async () => {}, // the plain delete, above
  },
  DUPLICATE_KEY: {
    advice: "Correct the request",
    provoke: ({ client }) => client.txn().then(op.put("a", "1"), op.put("a", "2")).commit(),
    follow: ({ client }) => client.txn().then(op.put("a", "1"), op.put("b", "2")).commit(),
  },
  REQUEST_TOO_LARGE: {
    advice: "Correct the request",
    provoke: ({ client }) => client.put("a", new Uint8Array(2 << 20)),
    follow: ({ client }) => client.put("a", new Uint8Array(1 << 20)),
  },
  INVALID_REQUEST: {
    advice: "Correct the request",
    provoke: ({ client }) => client.get("a", { prefix: true, fromKey: true }),
    follow: ({ client }) => client.get("a", { prefix: true }),
  },
  MEMBER_BAD_URLS: {
    advice: "Correct the request",
    provoke: ({ client }) => client.members.add(["nowhere"], { isLearner: true }),
    follow: async ({ client }) => {
      const { member } = await client.members.add(["ws://127.0.0.1:3"], { isLearner: true });
      await client.members.remove(member!.id);
    },
  },
  MEMBER_NOT_FOUND: {
    advice: "Check the id",
    provoke: ({ client }) => client.members.promote(memberId(5n)),
    follow: ({ client }) => client.members.list(),
  },
  MEMBER_NOT_LEARNER: {
    advice: "the member votes already",
    provoke: ({ client, node }) => client.members.promote(node.id),
    follow: async ({ client }) => expect((await client.members.list()).members[0]?.isLearner).toBe(false),
  },
  LEASE_NOT_FOUND: {
    advice: "Grant a new lease",
    provoke: ({ client }) => client.put("a", "1", { lease: leaseId(5n) }),
    follow: async ({ client }) => client.put("a", "1", { lease: (await client.lease.grant(60)).id }),
  },
  BAD_LEADER_TRANSFEREE: {
    advice: "Name a member that votes",
    provoke: ({ client }) => client.moveLeader(memberId(5n)),
    follow: ({ client, node }) => client.moveLeader(node.id),
  },
  ELECTION_LEADER_MISSING: {
    advice: "Send the `leader` that you got from `Campaign`",
    provoke: ({ client }) => services(client).proclaim(undefined as never, "one"),
    follow: async ({ client }) => {
      const { leader } = await services(client).campaign("service", "one");
      await services(client).proclaim(leader, "two");
      await services(client).resign(leader);
    },
  },
  BAD_CONFIG: {
    advice: "Correct the request",
    provoke: () => Node.open({ heartbeatIntervalMs: 900 }),
    follow: async () => (await Node.open({ heartbeatIntervalMs: 200, electionTimeoutMs: 2_000 })).close(),
  },
  CANCELLED: {
    advice: "read the data first",
    provoke: ({ client }) => client.put("cancelled", "1", { signal: AbortSignal.abort() }),
    follow: async ({ client }) => {
      if ((await client.get("cancelled")).kvs.length === 0) await client.put("cancelled", "1");
    },
  },
  FUTURE_REVISION: {
    advice: "Read at a revision that exists",
    provoke: ({ client }) => client.get("a", { revision: 1_000_000 }),
    follow: async ({ client }) => client.get("a", { revision: (await client.get("a")).header.revision }),
  },
  COMPACTED: {
    advice: "not compacted",
    provoke: async ({ client }) => {
      const { header } = await client.put("a", "2");
      await client.compact(header.revision);
      return client.get("a", { revision: header.revision - 1 });
    },
    follow: async ({ client }) => client.get("a", { revision: (await client.get("a")).header.revision }),
  },
  LEASE_EXISTS: {
    advice: "let the server choose",
    provoke: async ({ client }) => {
      await client.lease.grant(60, { id: LEASE });
      return client.lease.grant(60, { id: LEASE });
    },
    follow: ({ client }) => client.lease.grant(60),
  },
  LEASE_TTL_TOO_LARGE: {
    advice: "at most 9,000,000,000 seconds",
    provoke: ({ client }) => client.lease.grant(9_000_000_001),
    follow: ({ client }) => client.lease.grant(9_000_000_000),
  },
  PEER_URL_EXISTS: {
    advice: "an address that no member has",
    provoke: async ({ client }) => {
      const { members } = await client.members.list();
      return client.members.add(members[0]!.peerUrls, { isLearner: true });
    },
    follow: ({ client }) => client.members.add(["ws://127.0.0.1:1"], { isLearner: true }),
  },
  TOO_MANY_LEARNERS: {
    advice: "remove a learner",
    provoke: async ({ client }) => {
      for (let i = 0; i < 16; i++) await client.members.add([`ws://127.0.0.1:${10 + i}`], { isLearner: true });
    },
    follow: async ({ client }) => {
      for (const { id, isLearner } of (await client.members.list()).members)
        if (isLearner) await client.members.remove(id);
      const { member } = await client.members.add(["ws://127.0.0.1:2"], { isLearner: true });
      await client.members.remove(member!.id);
    },
  },
  LOCK_RELEASED: {
    advice: "Lock before you unlock",
    provoke: ({ session }) => new Mutex(session, "lock").unlock(),
    follow: async ({ session }) => {
      const mutex = new Mutex(session, "lock");
      await mutex.lock();
      await mutex.unlock();
    },
  },
  ELECTION_NO_LEADER: {
    advice: "ask later",
    provoke: ({ session }) => new Election(session, "election").leader(),
    follow: async ({ session }) => {
      const election = new Election(session, "election");
      await election.campaign("one");
      await election.leader();
      await election.resign();
    },
  },
  ELECTION_NOT_LEADER: {
    advice: "Campaign again",
    provoke: ({ session }) => new Election(session, "election").proclaim("two"),
    follow: async ({ session }) => {
      const election = new Election(session, "election");
      await election.campaign("one");
      await election.proclaim("two");
    },
  },
  RESPONSE_TOO_LARGE: {
    advice: "`keysOnly`",
    provoke: async ({ node, client }) => {
      await client.put("large", "x".repeat(100_000));
      await using small = await connect({ endpoints: [node.clientUrl!], maxReceiveBytes: 10_000 });
      return await small.get("large");
    },
    follow: async ({ node }) => {
      await using small = await connect({ endpoints: [node.clientUrl!], maxReceiveBytes: 10_000 });
      await small.get("large", { keysOnly: true });
    },
  },
  ADDRESS_IN_USE: {
    advice: "give another port",
    provoke: ({ node }) => Node.open({ listenClientUrl: node.clientUrl }),
    follow: async () => (await Node.open({ listenClientUrl: "ws://127.0.0.1:0" })).close(),
  },
  DATA_DIR_IN_USE: {
    advice: "use another directory",
    provoke: ({ root }) => Node.open({ dir: join(root, "node") }),
    follow: async ({ root }) => (await Node.open({ dir: join(root, "another") })).close(),
  },
  DATA_DIR_MISMATCH: {
    advice: "Give the member its own directory",
    provoke: ({ root }) => Node.open({ dir: join(root, "another"), ...OTHER }),
    follow: async ({ root }) => (await Node.open({ dir: join(root, "its own"), ...OTHER })).close(),
  },
  FORBIDDEN_ORIGIN: {
    advice: "List the origin in `allowedOrigins`",
    provoke: ({ node }) => putThrough(node.clientUrl!),
    follow: async () => {
      await using node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0", allowedOrigins: [ORIGIN] });
      await putThrough(node.clientUrl!);
    },
  },
  DATA_DIR_NOT_EMPTY: {
    advice: "Restore into a new directory",
    provoke: async ({ root, client }) => {
      await saveSnapshot(client, join(root, "a.snap"));
      return restoreSnapshot({ file: join(root, "a.snap"), dir: join(root, "another") });
    },
    follow: ({ root }) => restoreSnapshot({ file: join(root, "a.snap"), dir: join(root, "new") }),
  },
  SNAPSHOT_CORRUPT: {
    advice: "Take another snapshot",
    provoke: async ({ root }) => {
      await truncate(join(root, "a.snap"), 1_000);
      return restoreSnapshot({ file: join(root, "a.snap"), dir: join(root, "newer") });
    },
    follow: async ({ root, client }) => {
      await saveSnapshot(client, join(root, "a.snap"));
      await restoreSnapshot({ file: join(root, "a.snap"), dir: join(root, "newer") });
    },
  },
  SESSION_LOST: {
    advice: "open a new session",
    provoke: async ({ client }) => {
      const session = await Session.open(client);
      await session.close();
      return new Mutex(session, "lock").lock();
    },
    follow: async ({ client }) => {
      await using session = await Session.open(client);
      await new Mutex(session, "lock").lock();
    },
  },
  INVALID_SORT_OPTION: {
    advice: "Correct the request",
    provoke: ({ client }) => client.request({ kind: "range", key: ANY_KEY, sortOrder: "up" as "ascend" }),
    follow: ({ client }) => client.request({ kind: "range", key: ANY_KEY, sortOrder: "ascend" }),
  },
  UNAVAILABLE: {
    advice: "After `rejected`, retry",
    provoke: async () => {
      await using client = await connect({ endpoints: ["127.0.0.1:1"], dialTimeoutMs: 200 });
      return await client.put("a", "1");
    },
    follow: ({ client }) => client.put("a", "1"),
  },
  RESULT_TOO_LARGE: {
    advice: "read what you need in smaller parts",
    provoke: async ({ client }) => {
      for (let i = 0; i < 8; i++) await client.put(`big/${i}`, "x".repeat(1_000_000));
      const all = Array.from({ length: 100 }, () => op.get("big/", { prefix: true }));
      return client
        .txn()
        .then(op.put("with it", "1"), ...all)
        .commit();
    },
    follow: async ({ client }) => {
      expect((await client.get("with it")).kvs).toHaveLength(1);
      await client.get("big/", { prefix: true, limit: 1 });
    },
  },
  NO_SPACE: {
    advice: "Free space",
    provoke: async ({ full }) => {
      for (let i = 0; ; i++) await full.client().put(`k/${i}`, "x".repeat(10_000));
    },
    follow: async ({ full }) => {
      const client = full.client();
      const { header } = await client.delete("k/", { prefix: true });
      await client.compact(header.revision, { physical: true });
      await until(["NO_SPACE"], () => client.put("a", "1"));
    },
  },
  INVALID_VALUE: {
    advice: "Correct the value",
    provoke: async ({ client }) => {
      await client.put("config", "many");
      await using config = await ConfigWatcher.open(client, "config", asNumber);
      for await (const update of config.updates()) if (update.kind === "invalid") throw update.error;
    },
    follow: async ({ client }) => {
      await client.put("config", "10");
      await using config = await ConfigWatcher.open(client, "config", asNumber);
      expect(config.current).toBe(10);
    },
  },
  MEMBER_LEARNER_NOT_READY: {
    advice: "Wait until the learner has caught up, then retry",
    provoke: async ({ client, second }) => {
      const { member } = await client.members.add([second.url], { isLearner: true });
      second.id = member!.id;
      return client.members.promote(second.id);
    },
    follow: async ({ client, second }) => {
      await second.start();
      // Its first start may not have reached the leader yet.
      await until(["MEMBER_LEARNER_NOT_READY", "MEMBER_NOT_ENOUGH_STARTED"], () => client.members.promote(second.id!));
      const self = () => second.node!.members.find(({ id }) => id === second.id);
      await vi.waitFor(() => expect(self()?.isLearner).toBe(false), 10_000);
    },
  },
  NOT_LEADER: {
    advice: "Ask the leader",
    provoke: ({ node, second }) => second.node!.client().moveLeader(node.id),
    follow: ({ client, node }) => client.moveLeader(node.id),
  },
  MEMBER_REMOVED: {
    advice: "add it again with `quorate member add`",
    provoke: async ({ client, second }) => {
      await until(["UNHEALTHY"], () => client.members.remove(second.id!));
      throw await second.node!.closed;
    },
    follow: async ({ client, second }) => {
      second.id = (await client.members.add([second.url], { isLearner: true })).member!.id;
      await rm(second.dir, { recursive: true });
      await second.start();
    },
  },
  NOT_SUPPORTED_FOR_LEARNER: {
    advice: "Ask a member that votes",
    provoke: async ({ second }) => {
      await using client = await connect({ endpoints: [second.node!.clientUrl!] });
      // A new member serves only once its peers have responded.
      await until(["UNAVAILABLE"], () => client.put("a", "1"));
    },
    follow: ({ client }) => client.put("a", "1"),
  },
};

/** Starts a proxy that adds the origin of each request, as some do. Returns its address. */
async function proxyTo(url: string): Promise<string> {
  const server = createServer((socket) => {
    const onward = connectTcp(Number(new URL(url).port), "127.0.0.1");
    for (const each of [socket, onward]) each.on("error", () => {});
    socket.once("data", (head) => {
      onward.write(head.toString("latin1").replace("\r\n", `\r\nOrigin: ${ORIGIN}\r\n`));
      socket.pipe(onward);
    });
    onward.pipe(socket);
  });
  return `ws://127.0.0.1:${await listen(server)}`;
}

async function putThrough(url: string): Promise<void> {
  await using client = await connect({ endpoints: [await proxyTo(url)] });
  await client.put("a", "1");
}

/** The order matters: each case uses the users and roles of the earlier ones. */
const USERS: Partial<Record<ErrorCode, AdviceCase<Place>>> = {
  AUTH_NOT_ENABLED: {
    advice: "everybody may do everything",
    provoke: ({ client }) => client.request({ kind: "authenticate", name: "root", password: "secret" }),
    follow: ({ client }) => client.put("a", "1"),
  },
  ROOT_USER_MISSING: {
    advice: "Add the user `root`",
    provoke: ({ client }) => client.request({ kind: "authEnable" }),
    follow: ({ client }) => client.request({ kind: "userAdd", name: "root", password: "secret" }),
  },
  ROOT_ROLE_MISSING: {
    advice: "Grant the role `root` to the user `root`",
    provoke: ({ client }) => client.request({ kind: "authEnable" }),
    follow: async ({ client }) => {
      await client.request({ kind: "userGrantRole", name: "root", role: "root" });
      await client.request({ kind: "authEnable" });
      await client.request({ kind: "authDisable" });
    },
  },
  USER_EXISTS: {
    advice: "Choose another name",
    provoke: ({ client }) => client.request({ kind: "userAdd", name: "root", password: "other" }),
    follow: ({ client }) => client.request({ kind: "userAdd", name: "shop", password: "other" }),
  },
  USER_NOT_FOUND: {
    advice: "case-sensitive",
    provoke: ({ client }) => client.request({ kind: "userGet", name: "Shop" }),
    follow: ({ client }) => client.request({ kind: "userGet", name: "shop" }),
  },
  ROLE_NOT_FOUND: {
    advice: "Add the role first",
    provoke: ({ client }) => client.request({ kind: "userGrantRole", name: "shop", role: "buyer" }),
    follow: async ({ client }) => {
      await client.request({ kind: "roleAdd", name: "buyer" });
      await client.request({ kind: "userGrantRole", name: "shop", role: "buyer" });
    },
  },
  ROLE_EXISTS: {
    advice: "grant permissions to this role",
    provoke: ({ client }) => client.request({ kind: "roleAdd", name: "buyer" }),
    follow: ({ client }) => client.request({ kind: "roleGrantPermission", name: "buyer", permission: FROM_A_TO_B }),
  },
  ROLE_NOT_GRANTED: {
    advice: "the user does not have the role",
    provoke: ({ client }) => client.request({ kind: "userRevokeRole", name: "root", role: "buyer" }),
    follow: async ({ client }) => {
      const { result } = await client.request({ kind: "userGet", name: "root" });
      expect(result.roles).toEqual(["root"]);
    },
  },
  PERMISSION_NOT_GRANTED: {
    advice: "exactly the granted key and range end",
    provoke: ({ client }) => client.request({ kind: "roleRevokePermission", name: "buyer", key: ANY_KEY }),
    follow: ({ client }) => client.request({ kind: "roleRevokePermission", name: "buyer", ...FROM_A_TO_B }),
  },
  INVALID_AUTH_MANAGEMENT: {
    advice: "a range whose end is not above its key",
    provoke: ({ client }) => {
      const permission = { ...FROM_A_TO_B, rangeEnd: ANY_KEY };
      return client.request({ kind: "roleGrantPermission", name: "buyer", permission });
    },
    follow: ({ client }) => client.request({ kind: "roleGrantPermission", name: "buyer", permission: FROM_A_TO_B }),
  },
};

let place: Place;

beforeAll(async () => {
  const root = await mkdtemp(join(tmpdir(), "quorate-advice-"));
  const at = { listenClientUrl: "ws://127.0.0.1:0", listenPeerUrl: "ws://127.0.0.1:0" };
  const node = await Node.open({ dir: join(root, "node"), ...at });
  const client = node.client();
  const second = new Second(join(root, "second"), `ws://127.0.0.1:${await freeBlock(1)}`, node.clientUrl!);
  const full = await Node.open({ quotaBackendBytes: 200_000 });
  place = { root, node, client, session: await Session.open(client), second, full };
});

afterAll(async () => {
  await place.session.close();
  await place.second.node?.close();
  await place.full.close();
  await place.node.close();
  await rm(place.root, { recursive: true, force: true, maxRetries: 5 });
});

const rows = readFileSync("docs/reference/errors.md", "utf8").split("\n");

function requireAdvice(code: string, advice: string): void {
  expect(rows.find((line) => line.startsWith(`| \`${code}\``))).toContain(advice);
}

/** Returns the attempt's error, which must have this code. */
async function provoked(code: string, attempt: () => Promise<unknown>): Promise<StoreError> {
  try {
    await attempt();
  } catch (error) {
    if (StoreError.is(error) && error.code === code) return error;
    throw error;
  }
  return expect.fail(`no ${code}`);
}

test.each(Object.entries({ ...CASES, ...USERS }))(
  "the advice for %s works",
  async (code, { advice, provoke, follow }) => {
    requireAdvice(code, advice);
    await follow(place, await provoked(code, () => provoke(place)));
  },
);

test.each(Object.entries(SIMULATED))("the advice for %s works in the simulation", async (code, walk) => {
  requireAdvice(code, walk.advice);
  const stage = new Stage();
  onTestFinished(() => stage.end());
  await stage.begin();
  const error = await stage.world.settle(provoked(code, () => walk.provoke(stage)));
  await stage.world.settle(walk.follow(stage, error));
});

/** Errors whose advice another file follows, because it needs processes or checks more. */
const ELSEWHERE: Partial<Record<ErrorCode, string>> = {
  MEMBER_MISMATCH: "test/unit/transport/peers.test.ts",
  BACKUP_INCOMPLETE: "test/robustness/simulation/restart.test.ts",
  WAL_CORRUPT: "test/e2e/cli/recovery.test.ts",
  MEMBER_DATA_LOST: "test/e2e/cli/recovery.test.ts",
  TOO_MANY_CONNECTIONS: "test/e2e/cli/file-descriptors.test.ts",
  TOO_MANY_CONFLICTS: "test/unit/concurrency/stm.test.ts",
  TLS_FAILED: "test/e2e/cli/certs.test.ts",
  PERMISSION_DENIED: "test/compat/client-backends/etcd.test.ts",
  NOT_SUPPORTED_BY_ETCD: "test/compat/client-backends/etcd.test.ts",
  // Its advice is to report it with the log.
  INTERNAL: "test/unit/transport/client-listener.test.ts",
};

test("every error's advice is followed by a test", () => {
  const walked = [CASES, USERS, SIMULATED, ELSEWHERE].flatMap((table) => Object.keys(table));
  expect(walked.sort()).toEqual(Object.keys(ERRORS).sort());
});
