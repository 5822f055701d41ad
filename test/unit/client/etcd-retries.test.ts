/** Which errors of a real etcd the client retries. */
import { expect, test } from "vitest";
import { isRetryable } from "../../../src/concurrency/call-context.ts";
import { errorOf, GRPC } from "../../../src/protocol/etcd/status.ts";
import { PUT, Script } from "./scripted.ts";

const OLD_REVISION = errorOf(GRPC.INVALID_ARGUMENT, "etcdserver: revision of auth store is old");
const OLD_REVISION_OF_3_4 = errorOf(GRPC.UNKNOWN, "auth: revision in header is old");
const DROPPED = errorOf(GRPC.UNKNOWN, "raft proposal dropped");

/** Two members, which fail the first attempts with the error. */
async function failing(error: Error, attempts: number): Promise<Script> {
  const script = await Script.open(2);
  for (const member of script.members) {
    member.respond = () => (attempts-- > 0 ? Promise.reject(error) : Promise.resolve(PUT));
  }
  return script;
}

test.each([DROPPED, OLD_REVISION, OLD_REVISION_OF_3_4])(
  "a write is retried on the same member after $message",
  async (error) => {
    const script = await failing(error, 4);
    await script.settle(script.client.put("a", ""));
    expect(script.members.map(({ calls }) => calls.length)).toEqual([5, 0]);
  },
);

test.each([DROPPED, OLD_REVISION, OLD_REVISION_OF_3_4])(
  "locks and workers go on if $message outlasts a call",
  async (cause) => {
    const script = await failing(cause, Infinity);
    const { error } = await script.failure(script.client.put("a", ""));
    expect(error).toMatchObject({ outcome: "rejected", message: expect.stringMatching(/dropped|auth store is old/) });
    expect(isRetryable(error, script.client)).toBe(true);
  },
);

test("a connection is retried if the users change while it opens", async () => {
  const script = await Script.open(1);
  const member = script.member(1);
  member.dialed = () => (member.dials < 3 ? Promise.reject(OLD_REVISION) : Promise.resolve());
  await script.settle(script.client.put("a", ""));
  expect(member.dials).toBe(3);
});

test.each([
  errorOf(GRPC.UNKNOWN, "raft: stopped"),
  errorOf(GRPC.INVALID_ARGUMENT, "etcdserver: authentication failed, invalid user ID or password"),
  errorOf(GRPC.UNAUTHENTICATED, "etcdserver: invalid auth token"),
])("a write is not retried after $message", async (cause) => {
  const script = await failing(cause, 1);
  const { error } = await script.failure(script.client.put("a", ""));
  expect(error.code).toMatch(/^(INTERNAL|UNAUTHENTICATED)$/);
  expect(isRetryable(error, script.client)).toBe(false);
});
