/**
 * Generated programs that inject faults around `commitAndRelease`, and the check of what they leave. They run on a simulated
 * cluster, and on a real etcd.
 */
import * as fc from "fast-check";
import { expect } from "vitest";
import { StoreError } from "../../src/base/errors.ts";
import type { Client } from "../../src/client/client.ts";
import { op } from "../../src/client/txn.ts";
import type { LockHandle } from "../../src/concurrency/locks/handle.ts";
import { withLock } from "../../src/concurrency/locks/lock.ts";
import { sleep } from "../../src/platform/clock.ts";

const TTL = 2;
/** After an election, a lease has its whole TTL again. */
const LEASES_GONE_MS = 30_000;
const PATIENT = { timeoutMs: 60_000 };

export type TargetFault =
  | `${"crash" | "pause" | "partition"} ${"member" | "client"}`
  /** The members get the client's requests, but their responses are lost. */
  | "lose responses";
type Fault = TargetFault | "delete key" | "revoke lease" | "close client";

/** A process that adds 1 to a counter twice. Its fault strikes in the first round. */
export interface Holder {
  readonly startMs: number;
  readonly hasTwoNames: boolean;
  readonly fault: Fault | undefined;
  /** The member of the fault. Also chooses among the kinds of clients. */
  readonly member: number;
  /** These two count from the response to the holder's read. */
  readonly faultAtMs: number;
  readonly commitAtMs: number;
  readonly faultMs: number;
}

export interface Target {
  /** Only the faults of the members affect this client. */
  readonly operator: Client;
  connect(name: string, kind: number): Promise<Client>;
  /** Resolves when the fault has healed. A crashed client stays down. */
  inject(fault: TargetFault, on: { readonly client: string; readonly member: number }, ms: number): Promise<void>;
}

export function programsWith(faults: readonly TargetFault[]): fc.Arbitrary<Holder[]> {
  // A commit takes a few milliseconds. So short times hit each of its steps, and long ones outlast the TTL.
  const short = fc.nat(5);
  const long = fc.nat(3 * TTL * 1_000);
  const holder = fc.record({
    startMs: fc.nat(20),
    hasTwoNames: fc.boolean(),
    fault: fc.constantFrom<Fault | undefined>(undefined, ...faults, "delete key", "revoke lease", "close client"),
    member: fc.nat(2),
    faultAtMs: short,
    commitAtMs: fc.oneof({ arbitrary: short, weight: 7 }, { arbitrary: long, weight: 1 }),
    faultMs: fc.oneof(fc.nat(100), long),
  });
  return fc.array(holder, { minLength: 1, maxLength: 6, size: "max" });
}

interface Commit {
  readonly token: number;
  /** The counter that the holder has read. */
  readonly count: number;
  outcome: "success" | StoreError["outcome"];
}

/** Throws if a guarantee is violated. The store must have no keys and no leases. */
export async function runProgram(target: Target, program: readonly Holder[]): Promise<void> {
  const commits: Commit[] = [];
  await Promise.all(program.map((holder, i) => runHolder(target, `app${i}`, holder, commits)));
  const { operator } = target;
  const { clock } = operator.host;
  // Without a lease, no commit that is still on its way can be applied.
  const deadline = clock.now() + LEASES_GONE_MS;
  while ((await operator.lease.list(PATIENT)).leases.length > 0) {
    if (clock.now() > deadline) expect.fail("a lease is left");
    await sleep(clock, 200);
  }
  const { kvs } = await operator.get("", { prefix: true, ...PATIENT });
  const versions = new Map(kvs.map((kv) => [kv.keyText(), kv.version]));
  let applied = 0;
  for (const { token, count, outcome } of commits.sort((a, b) => a.token - b.token)) {
    const times = versions.get(`commits/${token}`) ?? 0;
    const allowed = { success: [1], applied: [1], rejected: [0], unknown: [0, 1] }[outcome];
    expect(allowed, `how often a commit with the outcome "${outcome}" was applied`).toContain(times);
    // A holder that has lost its lock may also see the writes of its successors.
    expect(count, "a holder has missed its predecessor's write").toBeGreaterThanOrEqual(applied);
    if (times === 1) expect(count, "a commit was applied after its successor's").toBe(applied++);
  }
  expect(versions.get("count") ?? 0).toBe(applied);
  // A client that closes waits for its commit, so that is no reason to fail.
  if (program.every(({ fault }) => fault === undefined || fault === "close client"))
    expect(commits.filter(({ outcome }) => outcome !== "success")).toEqual([]);
}

async function runHolder(target: Target, name: string, holder: Holder, commits: Commit[]): Promise<void> {
  const { operator } = target;
  const client = await target.connect(name, holder.member);
  const crashed = Promise.withResolvers<void>();
  let healed: Promise<unknown> | undefined;

  const inject = async ({ session }: LockHandle<unknown>): Promise<unknown> => {
    const { fault, member, faultAtMs, faultMs } = holder;
    await sleep(operator.host.clock, faultAtMs);
    if (fault === undefined) return;
    if (fault === "close client") return client.close();
    if (fault === "revoke lease") return operator.lease.revoke(session.lease).catch(requireStoreError);
    if (fault === "delete key")
      return operator.delete(`locks/a/${session.lease.toString(16)}`).catch(requireStoreError);
    if (fault === "crash client") crashed.resolve();
    return target.inject(fault, { client: name, member }, faultMs);
  };
  const add = async (lock: LockHandle<unknown>): Promise<void> => {
    const token = lock.fencingToken;
    const count = Number((await client.getText("count")) ?? 0);
    if (healed === undefined) {
      healed = inject(lock);
      await sleep(client.host.clock, holder.commitAtMs);
    }
    const commit: Commit = { token, count, outcome: "unknown" };
    commits.push(commit);
    try {
      await lock.commitAndRelease(op.put("count", `${count + 1}`), op.put(`commits/${token}`, name));
      commit.outcome = "success";
    } catch (error) {
      commit.outcome = requireStoreError(error).outcome;
    }
  };
  const run = async (): Promise<void> => {
    await sleep(client.host.clock, holder.startMs);
    const names = holder.hasTwoNames ? ["locks/a", "locks/b"] : "locks/a";
    for (let round = 0; round < 2; round++)
      await withLock(client, names, add, { ttl: TTL, ...PATIENT }).catch(requireStoreError);
  };
  await Promise.race([run(), crashed.promise]);
  await healed;
}

function requireStoreError(error: unknown): StoreError {
  if (!StoreError.is(error) || error.code === "INTERNAL" || error.code === "INVALID_REQUEST") throw error;
  return error;
}
