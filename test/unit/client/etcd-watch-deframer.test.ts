import * as fc from "fast-check";
import { expect, test } from "vitest";
import { concatBytes, encodeUtf8 } from "../../../src/base/bytes.ts";
import { clusterId, memberId, NO_LEASE, revision, term } from "../../../src/base/ids.ts";
import { FRAGMENT_BYTES, WatchDeframer } from "../../../src/client/etcd/watch-deframer.ts";
import { FRAME_PREFIX_BYTES, framed } from "../../../src/protocol/etcd/framing.ts";
import { WATCH } from "../../../src/protocol/etcd/messages.ts";
import type { WireWatchResponse } from "../../../src/protocol/watch.ts";

/** A response with values of these sizes, as it is on the wire. */
function frameOf(sizes: readonly number[], watchId: number = 1, fragment: boolean = false): Uint8Array {
  const header = { clusterId: clusterId(1n), memberId: memberId(2n), revision: revision(9), raftTerm: term(3) };
  const events = sizes.map((size, at) => {
    const [key, value] = [encodeUtf8(`key-${at}`), new Uint8Array(size).fill(at)];
    const kv = { key, value, createRevision: revision(2), modRevision: revision(2), version: 1, lease: NO_LEASE };
    return { type: "put", kv } as const;
  });
  const state = { watchId, fragment, created: false, canceled: false, compactRevision: 0, cancelReason: "" };
  return framed(WATCH.response.encode({ header, events, ...state }, FRAME_PREFIX_BYTES));
}

function deframe(bytes: Uint8Array, chunkBytes: number): { response: WireWatchResponse; bytes: number }[] {
  const received: ReturnType<typeof deframe> = [];
  const deframer = new WatchDeframer();
  for (let at = 0; at < bytes.length; at += chunkBytes) {
    // A socket reuses its buffer.
    const chunk = bytes.slice(at, at + chunkBytes);
    deframer.push(chunk, (response, bytes) => received.push({ response, bytes }));
    chunk.fill(0xff);
  }
  return received;
}

test("the fragments add up to the responses, however the bytes arrive", async () => {
  const size = fc.oneof(
    fc.nat(200),
    fc.nat(FRAGMENT_BYTES + 1_000),
    fc.integer({ min: FRAGMENT_BYTES - 60, max: FRAGMENT_BYTES }),
  );
  const responses = fc.array(fc.array(size, { maxLength: 4 }), { maxLength: 3 });
  await fc.assert(
    fc.property(responses, fc.integer({ min: 1_000, max: 4 * FRAGMENT_BYTES }), (sizes, chunkBytes) => {
      const frames = sizes.map((each, watchId) => frameOf(each, watchId));
      const joined: Uint8Array[] = [];
      let events: WireWatchResponse["events"] = [];
      for (const { response } of deframe(concatBytes(frames), chunkBytes)) {
        expect(response).toMatchObject({ watchId: joined.length, header: { revision: 9 } });
        events = events.concat(response.events);
        if (response.fragment) continue;
        joined.push(framed(WATCH.response.encode({ ...response, events }, FRAME_PREFIX_BYTES)));
        events = [];
      }
      expect(Buffer.concat(joined).equals(Buffer.concat(frames))).toBe(true);
    }),
  );
});

test("hands on a large response before its end has arrived", () => {
  const frame = frameOf(Array(1_100).fill(1_000));
  const received = deframe(frame.subarray(0, -1), 16 << 10);
  expect(received.map(({ response }) => response.fragment)).toEqual([true, true, true, true]);
  for (const { bytes } of received) expect(bytes).toBeLessThan(FRAGMENT_BYTES + 1_100);
});

test("takes one byte at a time, and keeps the server's own fragments", () => {
  const received = deframe(concatBytes([frameOf([FRAGMENT_BYTES, 1], 1, true), frameOf([1])]), 1);
  expect(received.map(({ response }) => [response.events.length, response.fragment])).toEqual([
    [1, true],
    [1, true],
    [1, false],
  ]);
});

test("throws if an event is longer than its response", () => {
  const torn = framed(frameOf([2 * FRAGMENT_BYTES]).slice(0, -1));
  expect(() => deframe(concatBytes([torn, frameOf([1])]), 64 << 10)).toThrow(
    expect.objectContaining({ code: "INVALID_REQUEST" }),
  );
});
