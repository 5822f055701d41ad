/** The long results of an embedded member, on their way to the application. */
import { expect, test, vi } from "vitest";
import { SHARED_COPY_MAX } from "../../../src/base/bytes.ts";
import { clusterId, memberId, revision, term } from "../../../src/base/ids.ts";
import { storedKeyValues } from "../../../src/client/kv.ts";
import { NodeClock } from "../../../src/platform/node/clock.ts";
import { SYSTEM_USER } from "../../../src/protocol/identity.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import type { DeleteRangeResult, RangeResult, Result } from "../../../src/protocol/responses.ts";
import { InProcessChannel } from "../../../src/server/listeners/in-process.ts";
import { SharedWindow } from "../../../src/transport/channel/shared-window.ts";
import { bytes, Member } from "../../support/state.ts";

const header = { clusterId: clusterId(1n), memberId: memberId(2n), revision: revision(3), raftTerm: term(4) };
const ALL = { key: bytes("a"), rangeEnd: bytes("z") };
const KEYS = 1_500;

const kvsOf = (result: Result) => (result as RangeResult).kvs ?? (result as DeleteRangeResult).prevKvs;
const textOf = (result: Result): string[] =>
  kvsOf(result).map(({ key, value, modRevision }) => `${Buffer.from(key)} ${Buffer.from(value)} ${modRevision}`);

test.each<Request>([
  { kind: "range", ...ALL },
  { kind: "deleteRange", ...ALL, prevKv: true },
])("a long $kind is copied once, in slices, and stays in the budget of reads meanwhile", async (request) => {
  const member = new Member();
  const sizes = [0, 10, SHARED_COPY_MAX, SHARED_COPY_MAX + 1, 5_000];
  for (let i = 0; i < KEYS; i++) {
    member.apply({ kind: "put", key: bytes(`k${i}`), value: new Uint8Array(sizes[i] ?? 1).fill(0x76) });
  }
  const result = member.ask(request);
  const expected = textOf(result);
  const clock = new NodeClock();
  // Each look at the clock takes a whole slice.
  let now = 0;
  vi.spyOn(clock, "now").mockImplementation(() => (now += 5));
  let holders = 0;
  const channel = new InProcessChannel(
    {
      clock,
      stopped: new Promise(() => {}),
      dispatch: (_, __, ___, caller) => caller.resolve({ header, result }),
      retain: () => {
        holders += 1;
        return () => void (holders -= 1);
      },
      handleNow: () => undefined,
      watch: () => expect.fail("the test opens no watch"),
    },
    SYSTEM_USER,
    new SharedWindow(clock),
  );
  const responding = channel.call(request, { timeoutMs: 60_000 });
  await new Promise(setImmediate);
  expect(holders).toBe(1);
  const { result: copy } = await responding;
  channel.close();
  expect(holders).toBe(0);
  expect({ ...copy, kvs: [], prevKvs: [] }).toEqual({ ...result, kvs: [], prevKvs: [] });
  expect(textOf(copy)).toEqual(expected);
  expect(storedKeyValues(kvsOf(copy))[0]).toBe(kvsOf(copy)[0]);
  for (const { key, value } of kvsOf(copy)) for (const each of [key, value]) each.fill(0);
  expect(textOf(result)).toEqual(expected);
});

test("the long result of a lock's read waits behind no other result", async () => {
  const member = new Member();
  for (let i = 0; i < KEYS; i++) member.apply({ kind: "put", key: bytes(`k${i}`), value: bytes("v") });
  const clock = new NodeClock();
  const channel = new InProcessChannel(
    {
      clock,
      stopped: new Promise(() => {}),
      dispatch: (request, _, __, caller) => caller.resolve({ header, result: member.ask(request) }),
      retain: () => undefined,
      handleNow: () => undefined,
      watch: () => expect.fail("the test opens no watch"),
    },
    SYSTEM_USER,
    new SharedWindow(clock),
  );
  const finished: boolean[] = [];
  const read = (isForLock: boolean) =>
    channel.call({ kind: "range", ...ALL }, { timeoutMs: 60_000, isForLock }).then(() => finished.push(isForLock));
  await Promise.all([false, false, false, true].map(read));
  channel.close();
  expect(finished.indexOf(true)).toBeLessThan(2);
});
