/** Results with many key-values do not block the application's event loop. On virtual time. */
import { describe, expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { NO_LEASE, type Revision, revision } from "../../../src/base/ids.ts";
import type { Clock } from "../../../src/platform/clock.ts";
import { encodeResponse } from "../../../src/protocol/codec.ts";
import { encodeKeyValues } from "../../../src/protocol/fast-path.ts";
import type { KeyValue } from "../../../src/protocol/key-value.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import type { RangeResult, Result } from "../../../src/protocol/responses.ts";
import { SimulatedWorld } from "../../../src/testing/world.ts";
import { CONVERTED_AT_ONCE_MAX } from "../../../src/transport/long-results.ts";
import { PortChannels, type ToListener } from "../../../src/transport/port-channel.ts";
import { Rig, responseOf, STAMP } from "../../support/client-rig.ts";
import { failure } from "../../support/failure.ts";

const at = revision(5);
const KVS: readonly KeyValue[] = Array.from({ length: 4 * CONVERTED_AT_ONCE_MAX }, (_, i) => ({
  key: encodeUtf8(`k${i}`),
  createRevision: at,
  modRevision: at,
  version: i + 1,
  value: encodeUtf8("a value of 19 bytes"),
  lease: NO_LEASE,
}));
const ALL = { key: encodeUtf8("a"), rangeEnd: encodeUtf8("z") };
const GET: Request = { kind: "range", ...ALL };
const DELETE: Request = { kind: "deleteRange", ...ALL, prevKv: true };
const RANGE: RangeResult = { kind: "range", revision: at, count: 9_999, more: true, kvs: KVS };
const DELETED: Result = { kind: "deleteRange", revision: at, deleted: KVS.length, prevKvs: KVS };
const timeoutMs = 60_000;

/** `toEqual` takes seconds for so many objects. */
const shown = (result: Result): string =>
  JSON.stringify(result, (_, value) => (value instanceof Uint8Array || typeof value === "bigint" ? `${value}` : value));

describe("over a WebSocket", () => {
  /** A channel that converts 100 key-values in a millisecond. */
  async function open() {
    const rig = await Rig.open();
    const progress = { converted: 0 };
    const now = (): number => rig.world.clock.now() + progress.converted / 100;
    const clock = new Proxy<Clock>(rig.world.clock, {
      get: (real, name: keyof Clock) => (name === "now" ? now : real[name]?.bind(real)),
    });
    const convert = (kv: KeyValue): KeyValue => {
      progress.converted += 1;
      return kv;
    };
    const channel = await rig.channel({ clock, convert });
    const call = async (request: Request, ...results: readonly Result[]) => {
      const calls = results.map(() => channel.call(request, { timeoutMs }));
      await rig.until(() => rig.held.length === results.length);
      for (const [i, result] of results.entries()) rig.held[i]!.resolve(responseOf(result));
      return calls;
    };
    return { rig, channel, progress, call };
  }

  test.each([
    [GET, RANGE],
    [DELETE, DELETED],
  ])("a long $kind is decoded in slices, also if the connection ends meanwhile", async (request, result) => {
    const { rig, channel, progress, call } = await open();
    const [responding] = await call(request, result);
    await rig.until(() => progress.converted > 0);
    expect(progress.converted).toBeLessThan(KVS.length / 2);
    channel.close();
    expect(shown((await rig.settle(responding!)).result)).toBe(shown(result));
    expect(progress.converted).toBe(KVS.length);
  });

  test("a long response that arrives meanwhile is decoded at once, so that none piles up", async () => {
    const { rig, progress, call } = await open();
    const responses = await rig.settle(Promise.all(await call(GET, RANGE, RANGE)));
    expect(responses.map(({ result }) => shown(result) === shown(RANGE))).toEqual([true, true]);
    expect(progress.converted).toBe(KVS.length);
  });

  test("a malformed key-value in a later slice ends the call and the connection", async () => {
    const { rig, channel, call } = await open();
    const malformed = { ...KVS[0]!, modRevision: -1 as Revision };
    const [responding] = await call(DELETE, { ...DELETED, prevKvs: [...KVS, malformed] } as Result);
    expect(await rig.settle(failure(responding!))).toMatchObject({
      code: "CONNECTION_LOST",
      outcome: "unknown",
      message: expect.stringContaining("malformed response"),
    });
    await rig.settle(channel.closed);
  });
});

test("from a member's thread, each iteration decodes a part of the window, and returns only those buffers", async () => {
  const world = new SimulatedWorld({ seed: 1 });
  const sent: ToListener[] = [];
  let converted = 0;
  const channels = new PortChannels({
    memberId: STAMP.memberId,
    clock: world.clock,
    send: (message) => void sent.push(message),
    convert: (kv) => {
      converted += 1;
      return kv;
    },
  });
  const channel = channels.open(undefined);
  const [long, short] = [channel.call(GET, { timeoutMs }), channel.call(GET, { timeoutMs })];
  const calls = sent.filter((message) => message[0] === "call");
  const respond = ([, id, number, body]: (typeof calls)[number]): void =>
    channels.receive([
      "response",
      id,
      number,
      body.length,
      encodeResponse(responseOf({ ...RANGE, kvs: [] })).slice(),
      "read",
    ]);
  const partLength = CONVERTED_AT_ONCE_MAX / 2;
  for (let start = 0; start < KVS.length; start += partLength) {
    const bytes = encodeKeyValues(KVS.slice(start, start + partLength), (size) => new ArrayBuffer(size));
    channels.receive(["part", calls[0]![1], calls[0]![2], "large", { range: 0, bytes }]);
  }
  calls.forEach(respond);
  // The response of another call does not wait.
  await short;
  expect(converted).toBe(CONVERTED_AT_ONCE_MAX);
  const returned = (): number => sent.filter(([type]) => type === "partArrived").length;
  await world.until(() => returned() > 0, timeoutMs);
  expect(returned() * partLength).toBeLessThanOrEqual(converted);
  expect(converted).toBeLessThan(KVS.length);
  expect(shown((await world.settle(long)).result)).toBe(shown(RANGE));
  expect(await world.until(() => returned() * partLength === KVS.length, timeoutMs)).toBe(true);
});
