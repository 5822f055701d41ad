/** Invalid or hostile input causes one specific error, affects only that connection, and changes nothing. */
import { afterAll, describe, expect, test } from "vitest";
import { WebSocket } from "ws";
import { ERRORS, type ErrorCode } from "../../src/base/errors.ts";
import { leaseId, memberId } from "../../src/base/ids.ts";
import { compare, type Op, op } from "../../src/client/txn.ts";
import { connect } from "../../src/embed/connect.ts";
import { failure } from "../support/failure.ts";
import { openClient, openNode } from "../support/node.ts";

const node = await openNode({ listenPeerUrl: "ws://127.0.0.1:0", secret: "the secret" }, afterAll);
const client = await openClient({ endpoints: [node.clientUrl!], maxSendBytes: 8 << 20 }, afterAll);
await client.put("k", "v");

async function revision(): Promise<number> {
  return (await node.client().get("k")).header.revision;
}

describe("a bad request", () => {
  const many = Array.from({ length: 129 }, (_, i) => op.put(`k${i}`, ""));
  const txn = (...ops: readonly Op[]) =>
    client
      .txn()
      .then(...ops)
      .commit();
  const tooLarge = expect.stringMatching(
    /^etcdserver: request is too large: it has 16777\d\d bytes, and at most 1572864 /,
  );
  const table: readonly (readonly [string, ErrorCode, () => Promise<unknown>, string?])[] = [
    ["an empty key", "EMPTY_KEY", () => client.put("", "v")],
    ["an empty key to read", "EMPTY_KEY", () => client.get("")],
    ["an empty key to delete", "EMPTY_KEY", () => client.delete("")],
    ["a value of 1.6 MiB", "REQUEST_TOO_LARGE", () => client.put("k", "x".repeat(1_677_722)), tooLarge],
    ["a key of 1.6 MiB", "REQUEST_TOO_LARGE", () => client.put("k".repeat(1_677_722), ""), tooLarge],
    [
      "an alarm that nothing raises",
      "INVALID_REQUEST",
      () => client.alarms.activate({ member: memberId(1n), alarm: "corrupt" }),
      "quorate: the request is malformed: a corrupt alarm cannot be raised",
    ],
    ["a lease that does not exist", "LEASE_NOT_FOUND", () => client.put("k", "v", { lease: leaseId(7n) })],
    ["a TTL too large", "LEASE_TTL_TOO_LARGE", () => client.lease.grant(9_000_000_001)],
    [
      "a lease id that is taken",
      "LEASE_EXISTS",
      async () => {
        await client.lease.grant(60, { id: leaseId(5n) }).catch(() => {});
        return client.lease.grant(60, { id: leaseId(5n) });
      },
    ],
    ["a lease to revoke that does not exist", "LEASE_NOT_FOUND", () => client.lease.revoke(leaseId(7n))],
    ["a lease to keep alive that does not exist", "LEASE_NOT_FOUND", () => client.lease.keepAliveOnce(leaseId(7n))],
    ["a value with ignoreValue", "VALUE_PROVIDED", () => client.put("k", "v", { ignoreValue: true })],
    ["ignoreValue for an absent key", "KEY_NOT_FOUND", () => client.put("absent", "", { ignoreValue: true })],
    ["a future revision", "FUTURE_REVISION", () => client.get("k", { revision: 999 })],
    ["a compaction of the future", "FUTURE_REVISION", () => client.compact(999)],
    ["a txn with one key twice", "DUPLICATE_KEY", () => txn(op.put("a", "1"), op.put("a", "2"))],
    ["a txn of 129 operations", "TOO_MANY_OPS", () => txn(...many)],
    [
      "a txn that compares an empty key",
      "EMPTY_KEY",
      () =>
        client
          .txn()
          .if(compare.version("", "=", 0))
          .then(op.put("a", "1"))
          .commit(),
    ],
    ["a member with a bad address", "MEMBER_BAD_URLS", () => client.members.add(["nowhere"])],
    [
      "a member that would move to a bad address",
      "MEMBER_BAD_URLS",
      () => client.members.update(node.id, ["ws://127.0.0.1:99999"]),
    ],
    [
      "half a character",
      "INVALID_REQUEST",
      () => client.put("\ud800", "v"),
      "quorate: the request is malformed: the key is not a well-formed Unicode string",
    ],
    ["removal of an unknown member", "MEMBER_NOT_FOUND", () => client.members.remove(memberId(1n))],
  ];

  test.for(table)("%s fails with %s", async ([, code, call, message = ERRORS[code].message]) => {
    const before = await revision();
    const error = await failure(call());
    expect(error).toMatchObject({ code, message, outcome: "rejected" });
    expect(await revision()).toBe(before);
  });
});

/** Connects as an untrusted client, sends the frames, and waits for the close. */
function sendRaw(
  url: string,
  frames: readonly (Uint8Array | string)[],
  headers: Record<string, string> = {},
): Promise<string> {
  return new Promise((resolve) => {
    const socket = new WebSocket(url, { headers, perMessageDeflate: false });
    socket.on("open", () => {
      for (const frame of frames) socket.send(frame);
    });
    socket.on("unexpected-response", (_request, response) => resolve(`HTTP ${response.statusCode}`));
    socket.on("close", (code, reason) => resolve(`${code} ${reason.toString()}`));
    socket.on("error", () => {});
  });
}

describe("a hostile connection", () => {
  const noise = Uint8Array.from({ length: 4_096 }, (_, i) => (i * 197 + 13) & 0xff);
  const hostile: readonly (readonly [string, readonly (Uint8Array | string)[]])[] = [
    ["an empty frame, then noise", [new Uint8Array(0), noise]],
    ["noise", [noise]],
    ["text", ["hello"]],
    ["a length beyond the frame", [Uint8Array.of(0xff, 0xff, 0xff, 0xff, 1)]],
    ["70 MB", [new Uint8Array(70 << 20)]],
  ];

  test.each(hostile)("%s on the client port closes only that connection", async (_, frames) => {
    const before = await revision();
    expect(await sendRaw(node.clientUrl!, frames)).toMatch(/^\d{4} /);
    await client.get("k");
    expect(await revision()).toBe(before);
  });

  test.each(hostile)("%s on the peer port closes only that connection", async (_, frames) => {
    const before = await revision();
    expect(await sendRaw(node.peerUrl!, frames)).toMatch(/^\d{4} /);
    await client.get("k");
    expect(await revision()).toBe(before);
  });

  test("a foreign origin is rejected on both ports", async () => {
    const headers = { origin: "https://evil.example" };
    expect(await sendRaw(node.clientUrl!, [], headers)).toBe("HTTP 403");
    expect(await sendRaw(node.peerUrl!, [], headers)).toBe("HTTP 403");
  });
});

test.each(["keepAliveTimeMs", "keepAliveTimeoutMs", "maxSendBytes", "maxReceiveBytes", "timeoutMs", "dialTimeoutMs"])(
  "connect rejects an invalid %s",
  async (name) => {
    for (const value of [0, -1, Number.NaN]) {
      const error: unknown = await connect({ endpoints: ["127.0.0.1:1"], [name]: value }).catch((reason) => reason);
      expect(error).toMatchObject({ code: "BAD_CONFIG", message: expect.stringContaining(name) });
    }
  },
);

test("health, readiness and metrics are served on the client port", async () => {
  const url = node.clientUrl!.replace("ws://", "http://");
  const health = await fetch(`${url}/health`);
  expect([health.status, await health.json()]).toEqual([200, { health: "true", reason: "" }]);
  expect((await fetch(`${url}/readyz`)).status).toBe(200);
  const metrics = await (await fetch(`${url}/metrics`)).text();
  for (const name of [
    "etcd_server_has_leader 1",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_proposals_committed_total",
    "etcd_disk_wal_fsync_duration_seconds_count",
    "etcd_network_peer_round_trip_time_seconds",
    "etcd_mvcc_db_total_size_in_bytes",
    "quorate_event_loop_delay_p99_seconds",
  ]) {
    expect(metrics).toContain(name);
  }
  expect((await fetch(`${url}/nowhere`)).status).toBe(404);
});
