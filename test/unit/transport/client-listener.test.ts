import * as fc from "fast-check";
import { describe, expect, test, vi } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { StoreError } from "../../../src/base/errors.ts";
import { type LeaseId, memberId, NO_LEASE, revision } from "../../../src/base/ids.ts";
import type { LeaderChange } from "../../../src/protocol/channel.ts";
import {
  decodeError,
  decodeResponse,
  decodeServerHello,
  encodeClientHello,
  encodeRequest,
  encodeResponse,
} from "../../../src/protocol/codec.ts";
import type { PutRequest } from "../../../src/protocol/requests.ts";
import { FROM_CLIENT, FROM_SERVER, RESPONSE_HEADER, readLeader } from "../../../src/transport/channel/client-wire.ts";
import { PUT_ANSWER, type RawConnection, Rig, responseOf, STAMP } from "../../support/client-rig.ts";
import { testSeed } from "../../support/seed.ts";

const put = (key: string, value = "v"): PutRequest => ({ kind: "put", key: encodeUtf8(key), value: encodeUtf8(value) });
const hello = (version?: number): number[] => [FROM_CLIENT.hello, ...encodeClientHello(version)];
const call = (number: number, body: Uint8Array = encodeRequest(put("a")), flags = 0): number[] => [
  ...[FROM_CLIENT.call, 0, 0, number >> 8, number & 0xff, 0, 0, 2, 0, flags],
  ...body,
];

const KV = {
  key: encodeUtf8("k"),
  createRevision: revision(2),
  modRevision: revision(2),
  version: 1,
  value: encodeUtf8("v"),
  lease: NO_LEASE,
};

const GOT = responseOf({ kind: "range", revision: revision(5), kvs: [KV], more: false, count: 1 });

async function greeted(rig: Rig): Promise<RawConnection> {
  const raw = await rig.raw();
  raw.send(hello());
  await rig.until(() => raw.messages.length === 1);
  raw.messages.length = 0;
  return raw;
}

/** Decodes a message into its call number and its response or error. */
function readResponse(message: Uint8Array) {
  const call = (message[3]! << 8) | message[4]!;
  if (message[0] === FROM_SERVER.error) return { call, error: decodeError(message, 5) };
  return { call, response: decodeResponse(message, STAMP, 5) };
}

describe("the hello", () => {
  test("carries the server's ids and its per-connection limits", async () => {
    const rig = await Rig.open({ maxCalls: 7, maxCallBytes: 900, maxFrameBytes: 4_000 });
    const raw = await rig.raw();
    raw.send(hello());
    await rig.until(() => raw.messages.length === 1);
    expect(raw.messages[0]![0]).toBe(FROM_SERVER.hello);
    expect(decodeServerHello(raw.messages[0]!, 1)).toStrictEqual({
      ...STAMP,
      maxMessageBytes: 4_000,
      maxCalls: 7,
      maxCallBytes: 900,
    });
  });

  test("a client that sends no hello is disconnected after the handshake timeout", async () => {
    const rig = await Rig.open({ handshakeMs: 2_000 });
    const raw = await rig.raw();
    const begun = rig.world.clock.now();
    await rig.until(() => raw.closed !== undefined);
    expect(raw.closed).toBe("handshake timed out");
    expect(rig.world.clock.now() - begun).toBeGreaterThan(1_500);
    expect(rig.world.clock.now() - begun).toBeLessThan(3_500);
    expect(rig.listener.connections).toBe(0);
  });

  test("a client that sends only empty frames is disconnected too", async () => {
    const rig = await Rig.open({ handshakeMs: 2_000 });
    const raw = await rig.raw();
    for (let i = 0; i < 40 && raw.closed === undefined; i++) {
      raw.send();
      await rig.world.runFor(100);
    }
    expect(raw.closed).toBe("handshake timed out");
  });

  test("is sent once the cluster is bootstrapped, since its id is unknown before", async () => {
    const begun = Promise.withResolvers<void>();
    const rig = await Rig.open({ bootstrapped: begun.promise });
    const raw = await rig.raw();
    raw.send(hello());
    await rig.world.runFor(900);
    expect(raw.messages).toEqual([]);
    begun.resolve();
    await rig.until(() => raw.messages.length === 1);
    expect(decodeServerHello(raw.messages[0]!, 1)).toMatchObject(STAMP);
  });

  test("waits for the bootstrap with one reaction for all connections, because a promise keeps each one", async () => {
    const begun = Promise.withResolvers<void>();
    const rig = await Rig.open({ bootstrapped: begun.promise });
    const then = vi.spyOn(begun.promise, "then");
    const raws = [await rig.raw(), await rig.raw()];
    const silent = await rig.raw();
    for (const raw of raws) raw.send(hello(), hello());
    await rig.world.runFor(100);
    expect(then).toHaveBeenCalledTimes(1);
    begun.resolve();
    await rig.world.runFor(100);
    expect([...raws, silent].map(({ messages }) => messages.length)).toEqual([1, 1, 0]);
  });

  test("is not sent if the cluster does not bootstrap, and the client learns why before its timeout", async () => {
    const rig = await Rig.open({ bootstrapped: new Promise(() => {}) });
    const { error, afterMs } = await rig.failure(rig.channel({ timeoutMs: 2_000 }));
    expect(error).toMatchObject({
      code: "UNAVAILABLE",
      message: expect.stringContaining("this member is new, and is still waiting for its peers"),
    });
    expect(afterMs).toBeLessThan(2_000);
  });

  test("of another version gets our version in response, and a close reason with both", async () => {
    const rig = await Rig.open();
    const raw = await rig.raw();
    raw.send(hello(9), call(1));
    await rig.until(() => raw.closed !== undefined);
    expect(raw.messages.map((message) => message[0])).toEqual([FROM_SERVER.hello]);
    expect(raw.closed).toContain("protocol version 9");
    expect(rig.held).toEqual([]);
  });
});

describe("the leader", () => {
  const leads = (rig: Rig, raw: RawConnection): unknown[] => {
    expect(rig.logged).toEqual([]);
    return raw.messages.filter(([type]) => type === FROM_SERVER.leader).map((message) => readLeader(message));
  };

  test("is announced after the hello and on each change, to clients that sent their hello", async () => {
    let leader: LeaderChange = { term: 7, member: STAMP.memberId };
    const rig = await Rig.open({ leader: () => leader });
    const [early, silent] = [await greeted(rig), await rig.raw()];
    await rig.quiet();
    expect(leads(rig, early)).toEqual([leader]);
    leader = { term: 8, member: undefined };
    rig.announceLeader();
    await rig.quiet();
    expect(leads(rig, early)).toEqual([{ term: 7, member: STAMP.memberId }, leader]);
    expect(silent.messages).toEqual([]);
  });

  test("is not announced at first if the member knows none", async () => {
    const rig = await Rig.open();
    const raw = await greeted(rig);
    await rig.quiet();
    expect(raw.messages).toEqual([]);
  });

  test("is remembered and reported by a channel", async () => {
    let leader: LeaderChange = { term: 7, member: STAMP.memberId };
    const rig = await Rig.open({ leader: () => leader });
    const channel = await rig.channel();
    await rig.quiet();
    expect(channel.leader).toEqual(leader);
    const heard: LeaderChange[] = [];
    channel.onLeader = (news) => heard.push(news);
    leader = { term: 9, member: memberId(0xffff_ffff_ffff_ffffn) };
    rig.announceLeader();
    await rig.quiet();
    expect([channel.leader, ...heard]).toEqual([leader, leader]);
  });
});

describe("protocol violations", () => {
  const good = call(1);
  const table: readonly (readonly [string, readonly (readonly number[])[]])[] = [
    ["a second greeting", [hello()]],
    ["an unknown message", [[77]]],
    ["an empty message", [[]]],
    ["a call that is cut short", [good.slice(0, 9)]],
    ["an unknown flag of a call", [call(1, encodeRequest(put("a")), 8)]],
    ["an operation's id that is cut short", [call(1, new Uint8Array(23), 2)]],
    ["an operation's id beyond 2^53", [call(1, new Uint8Array(30).fill(0xff), 2)]],
    ["a call number twice at a time", [call(1), call(1)]],
    ["a cancel without a number", [[FROM_CLIENT.cancel]]],
    ["a ping with more in it", [[FROM_CLIENT.ping, 0]]],
  ];
  test.each(table)("%s closes that connection with a reason, and no other", async (_, messages) => {
    const rig = await Rig.open();
    const other = await greeted(rig);
    const raw = await greeted(rig);
    raw.send(...messages);
    await rig.until(() => raw.closed !== undefined);
    expect(raw.closed).toMatch(/^malformed frame: ./);
    expect(rig.listener.connections).toBe(1);
    const before = rig.held.length;
    other.send(call(5));
    await rig.until(() => rig.held.length > before);
    rig.held.at(-1)!.resolve(PUT_ANSWER);
    await rig.until(() => other.messages.length === 1);
    expect(readResponse(other.messages[0]!)).toEqual({ call: 5, response: PUT_ANSWER });
  });

  test("a truncated frame closes the connection, after its complete messages are handled", async () => {
    const rig = await Rig.open();
    const raw = await greeted(rig);
    raw.connection.send(Uint8Array.from([0, 0, 0, good.length, ...good, 0, 0, 0, 9, 1]));
    await rig.until(() => raw.closed !== undefined);
    expect(raw.closed).toContain("malformed frame");
    expect(rig.held.length).toBe(1);
  });

  test("the rest of a frame after a violation is ignored", async () => {
    const rig = await Rig.open();
    const raw = await greeted(rig);
    raw.send([77], call(1));
    await rig.until(() => raw.closed !== undefined);
    expect(rig.held).toEqual([]);
  });

  test("an undecodable request fails only its call", async () => {
    const rig = await Rig.open({ handle: async () => PUT_ANSWER });
    const raw = await greeted(rig);
    raw.send(call(1, Uint8Array.of(0xc1)), call(2));
    await rig.until(() => raw.messages.length === 2);
    const responses = raw.messages.map(readResponse);
    expect(responses.find((each) => each.call === 1)!.error).toMatchObject({
      code: "INVALID_REQUEST",
      outcome: "rejected",
    });
    expect(responses.find((each) => each.call === 2)!.response).toEqual(PUT_ANSWER);
    expect(raw.closed).toBeUndefined();
  });

  test("random frames close their connection at worst", async () => {
    const seed = testSeed();
    const rig = await Rig.open({ handle: async () => PUT_ANSWER });
    const steady = await greeted(rig);
    const message = fc.oneof(
      fc.uint8Array({ maxLength: 30 }).map((bytes) => [...bytes]),
      fc.constantFrom(call(1), call(2), hello(), [FROM_CLIENT.ping], [FROM_CLIENT.cancel, 0, 0, 0, 1]),
    );
    await fc.assert(
      fc.property(
        fc.array(message, { maxLength: 5 }),
        fc.boolean(),
        fc.uint8Array({ maxLength: 3 }),
        async (messages, polite, rest) => {
          const raw = polite ? await greeted(rig) : await rig.raw();
          raw.send(...messages);
          raw.connection.send(rest);
          await rig.quiet();
          raw.connection.close("done");
          steady.messages.length = 0;
          steady.send(call(3));
          await rig.until(() => steady.messages.length === 1);
          expect(readResponse(steady.messages[0]!).response).toEqual(PUT_ANSWER);
        },
      ),
      { seed, numRuns: 100 },
    );
    expect(rig.logged).toEqual([]);
  });
});

describe("the handler", () => {
  test("an unexpected error is INTERNAL, has an unknown outcome, and is logged", async () => {
    const rig = await Rig.open({ handle: () => Promise.reject(new TypeError("oops")) });
    const raw = await greeted(rig);
    raw.send(call(1));
    await rig.until(() => raw.messages.length === 1);
    const { error } = readResponse(raw.messages[0]!);
    expect(error).toMatchObject({ code: "INTERNAL", outcome: "unknown" });
    // Internal details go to the log, not to the caller.
    expect(error!.message).not.toContain("oops");
    expect(rig.logged).toEqual(["a request failed with an unexpected error"]);
  });

  test("a response that cannot be encoded is INTERNAL too, and the connection stays open", async () => {
    // A lease id of more than 64 bits. No server responds with one, but the connection must survive it.
    const prevKv = { ...KV, lease: (2n ** 80n) as LeaseId };
    const strange = responseOf({ kind: "put", revision: revision(5), prevKv });
    const responses = [strange, PUT_ANSWER];
    const rig = await Rig.open({ handle: async () => responses.shift()! });
    const raw = await greeted(rig);
    raw.send(call(1));
    raw.send(call(2));
    await rig.until(() => raw.messages.length === 2);
    expect(raw.messages.map(readResponse)).toMatchObject([{ call: 1, error: { code: "INTERNAL" } }, { call: 2 }]);
  });

  test("responses share a frame, sent at once with the last pending one, or else at the end of the iteration", async () => {
    const rig = await Rig.open();
    const raw = await greeted(rig);
    raw.send(call(1), call(2), call(3));
    await rig.until(() => rig.held.length === 3);
    const before = rig.sentByServer.length;
    const frames = (): number => rig.sentByServer.length - before;
    rig.held[0]!.resolve(PUT_ANSWER);
    rig.held[1]!.resolve(PUT_ANSWER);
    await Promise.resolve();
    expect(frames()).toBe(0);
    rig.held[2]!.resolve(PUT_ANSWER);
    // No event loop iteration ends meanwhile.
    await Promise.resolve();
    expect(frames()).toBe(1);
    await rig.until(() => raw.messages.length === 3);
    expect(raw.messages.map((message) => readResponse(message).call)).toEqual([1, 2, 3]);
    expect(frames()).toBe(1);
  });

  test.each([0, 100])(
    "a long response follows the earlier ones, in little more memory than its length: %d",
    async (size) => {
      const rig = await Rig.open();
      const raw = await greeted(rig);
      raw.send(call(1), call(2), call(3));
      await rig.until(() => rig.held.length === 3);
      const at = revision(5);
      const [key, value] = [Uint8Array.of(1), new Uint8Array(size).fill(2)];
      const kvs = Array(2_000).fill({ key, createRevision: at, modRevision: at, version: 1, value, lease: NO_LEASE });
      const long = responseOf({ kind: "range", revision: at, count: kvs.length, more: false, kvs });
      const before = rig.sentByServer.length;
      for (const [i, response] of [PUT_ANSWER, long, PUT_ANSWER].entries()) rig.held[i]!.resolve(response);
      await rig.until(() => raw.messages.length === 3);
      expect(raw.messages.map((message) => readResponse(message).call)).toEqual([1, 2, 3]);
      expect(Buffer.compare(raw.messages[1]!.subarray(RESPONSE_HEADER), encodeResponse(long, STAMP))).toBe(0);
      const frame = rig.sentByServer.slice(before).find(({ length }) => length > kvs.length)!;
      expect(frame.buffer.byteLength).toBeLessThan(3 * frame.length);
    },
  );

  test("synchronous requests bypass the handler, and those of one frame get one response frame", async () => {
    const responses = [GOT, undefined, new StoreError("EMPTY_KEY"), GOT];
    const rig = await Rig.open({
      handleNow: () => {
        const next = responses.shift();
        if (next instanceof StoreError) throw next;
        return next;
      },
    });
    const raw = await greeted(rig);
    const before = rig.sentByServer.length;
    const get = encodeRequest({ kind: "range", key: Uint8Array.of(97), serializable: true });
    raw.send(call(1, get), call(2, get), call(3, get), call(4, get));
    await rig.until(() => raw.messages.length === 3);
    expect(rig.sentByServer.length - before).toBe(1);
    expect(raw.messages.map(readResponse)).toMatchObject([
      { call: 1, response: GOT },
      { call: 3, error: { code: "EMPTY_KEY", outcome: "rejected" } },
      { call: 4, response: GOT },
    ]);
    // The one request that has to wait.
    expect(rig.held.length).toBe(1);
  });

  test("a cancel aborts its call, which then gets no response", async () => {
    const rig = await Rig.open();
    const raw = await greeted(rig);
    raw.send(call(1, encodeRequest(put("a")), 1), call(2, encodeRequest(put("b")), 1), call(3));
    await rig.until(() => rig.held.length === 3);
    raw.send([FROM_CLIENT.cancel, 0, 0, 0, 2], [FROM_CLIENT.cancel, 0, 0, 0, 3], [FROM_CLIENT.cancel, 0, 0, 9, 9]);
    await rig.until(() => rig.held[1]!.call.signal!.aborted);
    expect(rig.held.map(({ call: { signal } }) => signal?.aborted)).toEqual([false, true, undefined]);
    rig.held[1]!.reject(new StoreError("CANCELLED", { outcome: "unknown" }));
    rig.held[0]!.resolve(PUT_ANSWER);
    rig.held[2]!.resolve(PUT_ANSWER);
    await rig.until(() => raw.messages.length === 2);
    expect(raw.messages.map((message) => readResponse(message).call)).toEqual([1, 3]);
  });

  test("cancellable calls are cancelled when their connection closes", async () => {
    const rig = await Rig.open();
    const raw = await greeted(rig);
    raw.send(call(1, encodeRequest(put("a")), 1));
    await rig.until(() => rig.held.length === 1);
    raw.connection.close("bye");
    await rig.until(() => rig.listener.connections === 0);
    expect(rig.held[0]!.call.signal!.aborted).toBe(true);
    rig.held[0]!.resolve(PUT_ANSWER);
    await rig.quiet();
    expect(rig.logged).toEqual([]);
  });
});

describe("bounds", () => {
  test("calls beyond the limit are rejected while the others continue, and capacity is released", async () => {
    const rig = await Rig.open({ maxCalls: 2 });
    const raw = await greeted(rig);
    raw.send(call(1), call(2), call(3));
    await rig.until(() => raw.messages.length === 1);
    expect(readResponse(raw.messages[0]!)).toMatchObject({
      call: 3,
      error: { code: "TOO_MANY_REQUESTS", outcome: "rejected" },
    });
    expect(rig.held.length).toBe(2);
    for (const { resolve } of rig.held) resolve(PUT_ANSWER);
    await rig.until(() => raw.messages.length === 3);
    raw.send(call(3));
    await rig.until(() => rig.held.length === 3);
  });

  test("bytes beyond the limit are rejected too", async () => {
    const rig = await Rig.open({ maxCallBytes: 2_500 });
    const raw = await greeted(rig);
    const body = Uint8Array.from(encodeRequest(put("a", "x".repeat(1_000))));
    raw.send(call(1, body), call(2, body), call(3, body));
    await rig.until(() => raw.messages.length === 1);
    expect(readResponse(raw.messages[0]!)).toMatchObject({ call: 3, error: { code: "TOO_MANY_REQUESTS" } });
    rig.held[0]!.reject(new StoreError("NO_SPACE"));
    await rig.until(() => raw.messages.length === 2);
    raw.send(call(3, body));
    await rig.until(() => rig.held.length === 3);
  });

  test("a client that does not read is first rejected and then disconnected, so responses never pile up", async () => {
    const kvs = [{ ...KV, value: new Uint8Array(10_000) }];
    const large = responseOf({ kind: "range", revision: revision(5), kvs, more: false, count: 1 });
    let handled = 0;
    const rig = await Rig.open({
      rejectBacklogBytes: 50_000,
      maxBacklogBytes: 100_000,
      handle: async () => {
        handled += 1;
        return large;
      },
    });
    const raw = await greeted(rig);
    const other = await greeted(rig);
    rig.world.network.cut("server", "client");
    const get = encodeRequest({ kind: "range", key: KV.key }).slice();
    let most = 0;
    for (let i = 0; i < 40 && rig.listener.connections === 2; i++) {
      raw.send(call(i, get));
      await rig.quiet();
      most = Math.max(
        most,
        rig.sentByServer.reduce((sum, frame) => sum + frame.length, 0),
      );
    }
    // Five responses of 10 kB are queued. Further requests are rejected.
    expect(handled).toBe(5);
    expect(most).toBeLessThan(70_000);
    for (let i = 0; i < 20_000 && rig.listener.connections === 2; i += 500) {
      raw.send(...Array.from({ length: 500 }, (_, at) => call(i + at, get)));
      await rig.quiet();
    }
    expect(rig.listener.connections).toBe(1);
    expect(handled).toBe(5);
    rig.world.network.heal("server", "client");
    await rig.until(() => raw.closed !== undefined);
    expect(raw.closed).toBe("responses are not read");
    expect(other.closed).toBeUndefined();
  });

  test("under a backlog, admitted reads are rejected, write results are sent, and the limit closes the connection", async () => {
    const kvs = [{ ...KV, value: new Uint8Array(10_000) }];
    const range = { kind: "range", revision: revision(5), kvs, more: false, count: 1 } as const;
    const reads = [range, { kind: "txn", revision: revision(5), succeeded: true, results: [range] } as const].map(
      responseOf,
    );
    const written = responseOf({ kind: "put", revision: revision(6), prevKv: kvs[0] });
    const rig = await Rig.open({ rejectBacklogBytes: 50_000, maxBacklogBytes: 100_000 });
    const raw = await greeted(rig);
    raw.send(...Array.from({ length: 50 }, (_, i) => call(i)));
    await rig.until(() => rig.held.length === 50);
    rig.world.network.cut("server", "client");
    for (const [i, { resolve }] of rig.held.splice(0, 30).entries()) resolve(reads[i % 2]!);
    await rig.quiet();
    expect(rig.listener.connections).toBe(1);
    expect(rig.sentByServer.reduce((sum, frame) => sum + frame.length, 0)).toBeLessThan(70_000);
    for (const { resolve } of rig.held) resolve(written);
    await rig.until(() => rig.listener.connections === 0);
    expect(rig.sentByServer.reduce((sum, frame) => sum + frame.length, 0)).toBeLessThan(130_000);
  });

  test("under a backlog, a write gets no error that its client would retry", async () => {
    const kvs = [{ ...KV, value: new Uint8Array(20_000) }];
    const range = { kind: "range", revision: revision(5), kvs, more: false, count: 1 } as const;
    const failed = responseOf({ kind: "txn", revision: revision(5), succeeded: false, results: [range] });
    const rig = await Rig.open({ rejectBacklogBytes: 30_000, maxBacklogBytes: 140_000, handle: async () => failed });
    const raw = await greeted(rig);
    rig.world.network.cut("server", "client");
    const failure = [{ kind: "range", key: KV.key }] as const;
    for (let i = 0; i < 6; i++) {
      raw.send(call(i, encodeRequest({ kind: "txn", compare: [], success: [put("a")], failure })));
      await rig.quiet();
    }
    rig.world.network.heal("server", "client");
    await rig.until(() => raw.messages.length === 6);
    // Only a result that has changed nothing is dropped, and only from half of the limit on.
    const errors = raw.messages.map((message) => readResponse(message).error);
    expect(errors.slice(0, 4)).toEqual([undefined, undefined, undefined, undefined]);
    for (const error of errors.slice(4)) expect([error?.code, error?.details]).toEqual(["TOO_MANY_REQUESTS", {}]);
  });

  test("an oversized frame closes the connection before it is decoded", async () => {
    const rig = await Rig.open({ maxFrameBytes: 10_000 });
    const raw = await greeted(rig);
    raw.connection.send(new Uint8Array(20_000));
    await rig.until(() => raw.closed !== undefined);
    expect(rig.listener.connections).toBe(0);
  });
});

describe("idle connections", () => {
  test("a ping gets a pong", async () => {
    const rig = await Rig.open();
    const raw = await greeted(rig);
    raw.send([FROM_CLIENT.ping]);
    await rig.until(() => raw.messages.length === 1);
    expect(raw.messages[0]).toEqual(Uint8Array.of(FROM_SERVER.pong));
  });

  test("a client without requests or pings is disconnected, but one that pings is not", async () => {
    const rig = await Rig.open({ idleMs: 5_000 });
    const silent = await greeted(rig);
    const pinging = await greeted(rig);
    for (let i = 0; i < 10; i++) {
      pinging.send([FROM_CLIENT.ping]);
      await rig.world.runFor(1_000);
    }
    expect(silent.closed).toBe("keep-alive timed out");
    expect(pinging.closed).toBeUndefined();
  });

  test("a server that was paused first reads what arrived meanwhile", async () => {
    const rig = await Rig.open({ idleMs: 5_000 });
    const raw = await greeted(rig);
    rig.world.host("server").pause();
    for (let i = 0; i < 20; i++) {
      raw.send([FROM_CLIENT.ping]);
      await rig.world.runFor(1_000);
    }
    rig.world.host("server").resume();
    await rig.world.runFor(1_000);
    expect(raw.closed).toBeUndefined();
    expect(raw.messages.length).toBe(20);
  });
});

describe("close", () => {
  test("sends the responses that are ready, closes every connection, and is idempotent", async () => {
    const rig = await Rig.open();
    const one = await greeted(rig);
    const two = await greeted(rig);
    one.send(call(1), call(2, encodeRequest(put("b")), 1));
    await rig.until(() => rig.held.length === 2);
    rig.held[0]!.resolve(PUT_ANSWER);
    // The response is queued in the iteration in which the listener closes.
    await Promise.resolve();
    await Promise.resolve();
    const closing = Promise.all([rig.listener.close(), rig.listener.close()]);
    await rig.world.settle(closing);
    await rig.until(() => one.closed !== undefined && two.closed !== undefined);
    expect(one.messages.map((message) => readResponse(message).call)).toEqual([1]);
    expect([one.closed, two.closed]).toEqual(["the server is stopping", "the server is stopping"]);
    expect(rig.held[1]!.call.signal!.aborted).toBe(true);
    await rig.world.settle(rig.listener.close());
  });

  test("accepts no connection afterwards, and frees the address", async () => {
    const rig = await Rig.open();
    await rig.world.settle(rig.listener.close());
    expect((await rig.failure(rig.raw())).error.code).toBe("UNAVAILABLE");
  });
});
