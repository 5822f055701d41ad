/** Authorization at apply time: every member checks a write's permissions again at its position in the log. */
import { describe, expect, test, vi } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import { leaseId } from "../../../src/base/ids.ts";
import type { OperationId } from "../../../src/protocol/channel.ts";
import { ANONYMOUS, SYSTEM_USER } from "../../../src/protocol/identity.ts";
import type { PermissionType } from "../../../src/protocol/permission.ts";
import type { Request, RequestOp, TxnRequest } from "../../../src/protocol/requests.ts";
import type { Command, UsersCommand } from "../../../src/state-machine/command.ts";
import { bytes, Member, PLAIN } from "../../support/state.ts";

/**
 * A member with authentication enabled. `ann` may read and write keys that begin with `a`, and `ben` those with `b`.
 */
class Cluster extends Member {
  readonly ann: number;
  readonly ben: number;

  constructor() {
    super();
    const commands: readonly UsersCommand[] = [
      ...["root", "ann", "ben"].map((name) => ({ kind: "userAdd", name, hash: "" }) as const),
      ...["a", "b"].map((name) => ({ kind: "roleAdd", name }) as const),
      { kind: "userGrantRole", name: "root", role: "root" },
      { kind: "userGrantRole", name: "ann", role: "a" },
      { kind: "userGrantRole", name: "ben", role: "b" },
      { kind: "authEnable", signingKey: bytes("key") },
    ];
    for (const command of commands) this.by(ANONYMOUS, command);
    this.grant("a", "readwrite", "a");
    this.grant("b", "readwrite", "b");
    this.ann = this.machine.users.user("ann")!.number;
    this.ben = this.machine.users.user("ben")!.number;
  }

  grant(name: string, type: PermissionType, prefix: string): void {
    const rangeEnd = bytes(String.fromCharCode(prefix.charCodeAt(0) + 1));
    const permission = { type, key: bytes(prefix), rangeEnd };
    this.by(SYSTEM_USER, { kind: "roleGrantPermission", name, permission });
  }

  /** Applies the command as `user`. Returns OK, or the error code. */
  by(user: number, command: Command, operation: OperationId = PLAIN): string {
    const { outcome } = this.apply(command, 1_000, () => {}, true, { ...operation, user });
    if (outcome.ok) return "OK";
    if (StoreError.is(outcome.error)) return outcome.error.code;
    throw outcome.error;
  }
}

const put = (key: string, more: object = {}) => ({ kind: "put", key: bytes(key), value: bytes("x"), ...more }) as const;

test("a write is authorized against the users at its position in the log", () => {
  const cluster = new Cluster();
  expect(cluster.by(cluster.ann, put("a1"))).toBe("OK");
  expect(cluster.by(cluster.ben, put("a1"))).toBe("PERMISSION_DENIED");
  expect(cluster.by(ANONYMOUS, put("a1"))).toBe("UNAUTHENTICATED");
  cluster.by(SYSTEM_USER, { kind: "userRevokeRole", name: "ann", role: "a" });
  expect(cluster.by(cluster.ann, put("a1"))).toBe("PERMISSION_DENIED");
  expect(cluster.machine.revision).toBe(2);
});

test("a user recreated with the same name is a different user", () => {
  const cluster = new Cluster();
  cluster.by(SYSTEM_USER, { kind: "userDelete", name: "ann" });
  cluster.by(SYSTEM_USER, { kind: "userAdd", name: "ann", hash: "" });
  cluster.by(SYSTEM_USER, { kind: "userGrantRole", name: "ann", role: "a" });
  expect(cluster.by(cluster.ann, put("a1"))).toBe("UNAUTHENTICATED");
});

test("deleting a role gives the same state hash on restarted members", () => {
  const [steady, restarted] = [new Cluster(), new Cluster()];
  for (const cluster of [steady, restarted]) {
    cluster.by(SYSTEM_USER, { kind: "userGrantRole", name: "root", role: "a" });
    if (cluster === restarted) cluster.reload();
    cluster.by(SYSTEM_USER, { kind: "roleDelete", name: "a" });
  }
  expect(restarted.machine.stateHash).toBe(steady.machine.stateHash);
});

describe("a request is denied without permission", () => {
  const own = put("a1");
  const foreign = put("b1");
  const look = { kind: "range", key: bytes("b1") } as const;
  const txn = { kind: "txn", compare: [], success: [own], failure: [own] } as const;
  const compare = [{ key: bytes("b1"), result: "equal", target: "version", version: 0 }] as const;
  test.each<[string, Request]>([
    ["what the taken branch does", { ...txn, success: [foreign] }],
    ["what the other branch does", { ...txn, failure: [foreign] }],
    ["what a nested transaction does", { ...txn, failure: [{ ...txn, failure: [look] }] }],
    ["what is compared", { ...txn, compare }],
    ["all keys of a range", { kind: "deleteRange", key: bytes("a"), rangeEnd: bytes("b1") }],
    ["the keys on the lease", put("a1", { lease: leaseId(7) })],
    ["the keys on a lease that is revoked", { kind: "leaseRevoke", id: leaseId(7) }],
    ["read what was there before", put("b1", { prevKv: true })],
  ])("%s", (_, request) => {
    const cluster = new Cluster();
    cluster.by(cluster.ben, { kind: "leaseGrant", id: leaseId(7), ttl: 60 });
    cluster.by(cluster.ben, put("b1", { lease: leaseId(7) }));
    expect(cluster.machine.access.authorize(cluster.ann, own)).toBeUndefined();
    cluster.grant("a", "write", "b");
    if (!("prevKv" in request))
      cluster.by(SYSTEM_USER, { kind: "roleRevokePermission", name: "a", key: bytes("b"), rangeEnd: bytes("c") });
    expect(cluster.machine.access.authorize(cluster.ann, request)).toMatchObject({ code: "PERMISSION_DENIED" });
  });
});

describe("a retried write", () => {
  const once = (clientId: number): OperationId => ({ clientId, sequence: 1, lowestUnacknowledged: 1 });
  const registered = (cluster: Cluster, user: number): number => {
    cluster.by(user, { kind: "clientRegister" });
    return cluster.machine.applied.index;
  };

  test("returns its response only to the user that sent it", () => {
    const cluster = new Cluster();
    const client = registered(cluster, cluster.ann);
    cluster.by(cluster.ann, put("a1", { prevKv: true }), once(client));
    expect(cluster.by(cluster.ann, put("a1", { prevKv: true }), once(client))).toBe("OK");
    expect(cluster.machine.revision).toBe(2);
    // Ben guesses the id of Ann's client, and sends a request that he is permitted to make.
    expect(cluster.by(cluster.ben, put("b1"), once(client))).toBe("CLIENT_SESSION_EXPIRED");
  });

  test("gets its response even if another user tried to acknowledge all of the client's writes", () => {
    const cluster = new Cluster();
    const client = registered(cluster, cluster.ann);
    cluster.by(cluster.ann, put("a1"), once(client));
    const theft = { clientId: client, sequence: 1_000, lowestUnacknowledged: 1_000 };
    expect(cluster.by(cluster.ben, put("b1"), theft)).toBe("CLIENT_SESSION_EXPIRED");
    expect(cluster.by(cluster.ann, put("a1"), once(client))).toBe("OK");
    expect(cluster.machine.revision).toBe(2);
  });

  test("is applied once its user has permission, because the rejection is not cached", () => {
    const cluster = new Cluster();
    const client = registered(cluster, cluster.ann);
    expect(cluster.by(cluster.ann, put("b1"), once(client))).toBe("PERMISSION_DENIED");
    cluster.grant("a", "readwrite", "b");
    expect(cluster.by(cluster.ann, put("b1"), once(client))).toBe("OK");
  });
});

test("a restart keeps users, permissions and whether authentication is enabled", () => {
  const cluster = new Cluster();
  const before = cluster.machine.stateHash;
  cluster.reload();
  expect(cluster.machine.stateHash).toBe(before);
  expect(cluster.by(cluster.ann, put("a1"))).toBe("OK");
  expect(cluster.by(cluster.ann, put("b1"))).toBe("PERMISSION_DENIED");
  expect(cluster.by(ANONYMOUS, put("a1"))).toBe("UNAUTHENTICATED");
});

test("a transaction checks each lease once, because that visits all keys on the lease", () => {
  const cluster = new Cluster();
  const [own, other] = [leaseId(1), leaseId(2)];
  for (const id of [own, other]) cluster.by(cluster.ben, { kind: "leaseGrant", id, ttl: 60 });
  cluster.by(cluster.ben, put("b", { lease: other }));
  const checks = vi.spyOn(cluster.machine.access.permissions(cluster.ann)!, "useLease");
  const txn = (...success: RequestOp[]): TxnRequest => ({ kind: "txn", compare: [], success, failure: [] });
  const [first, second] = [put("a1", { lease: own }), put("a2", { lease: own })];
  expect(cluster.by(cluster.ann, txn(first, txn(second)))).toBe("OK");
  expect(checks).toHaveBeenCalledTimes(1);
  expect(cluster.by(cluster.ann, txn(first, put("b2", { lease: own })))).toBe("PERMISSION_DENIED");
  expect(cluster.by(cluster.ann, txn(first, put("a3", { lease: other })))).toBe("PERMISSION_DENIED");
});
