import { createHmac } from "node:crypto";
import { afterEach, describe, expect, test } from "vitest";
import { clusterId, type MemberId, memberId } from "../../../src/base/ids.ts";
import { randomInt } from "../../../src/base/prng.ts";
import type { Logger } from "../../../src/platform/log.ts";
import { NodeClock } from "../../../src/platform/node/clock.ts";
import { NodeRandom } from "../../../src/platform/node/random.ts";
import { type Host, SimulatedWorld } from "../../../src/testing/world.ts";
import type { Connection, Network } from "../../../src/transport/network.ts";
import { WebSocketNetwork } from "../../../src/transport/node/websocket.ts";
import { Handshake } from "../../../src/transport/peer/handshake.ts";
import { PeerMesh, type PeerMeshOptions } from "../../../src/transport/peer/peers.ts";
import { testSeed } from "../../support/seed.ts";

const seed = testSeed();
const CLUSTER = clusterId(0xc1);

/** One member: its mesh, and all events that the mesh reported to its host. */
class Member {
  readonly name: string;
  readonly id: MemberId;
  readonly mesh: PeerMesh;
  readonly received: string[] = [];
  readonly events: string[] = [];
  readonly logs: string[] = [];
  readonly roundTrips: number[] = [];
  readonly streams: Connection[] = [];
  /** The addresses dialled, and the frames sent on any connection. */
  readonly dials: string[] = [];
  readonly frames: Uint8Array[] = [];

  constructor(
    world: {
      network: Network;
      clock: PeerMeshOptions["clock"];
      random: PeerMeshOptions["random"];
      hmac: PeerMeshOptions["hmac"];
    },
    name: string,
    options: Partial<PeerMeshOptions> = {},
  ) {
    this.name = name;
    this.id = idOf(name);
    const note =
      (level: string) =>
      (fields: object, message: string): void => {
        const { code = "", reason = "" } = fields as { code?: string; reason?: string };
        this.logs.push(`${level} ${message} ${code} ${reason}`);
      };
    const log: Logger = { debug: note("debug"), info: note("info"), warn: note("warn"), error: note("error") };
    this.mesh = new PeerMesh({
      ...world,
      network: this.#watched(world.network),
      log,
      self: { id: this.id, clusterId: CLUSTER, incarnation: 1 },
      listenUrl: urlOf(name),
      allowedOrigins: [],
      maxFrameBytes: 8 << 20,
      hello: () => new TextEncoder().encode(name),
      onHello: async (peer, bytes) => void this.events.push(`hello ${nameOf(peer)} ${new TextDecoder().decode(bytes)}`),
      onMessage: (from, bytes) => void this.received.push(`${nameOf(from)}:${new TextDecoder().decode(bytes)}`),
      onUp: (peer) => void this.events.push(`up ${nameOf(peer)}`),
      onDown: (peer, reason) => void this.events.push(`down ${nameOf(peer)} ${reason}`),
      onRoundTrip: (_peer, ms) => void this.roundTrips.push(ms),
      onStream: (_from, connection) => void this.streams.push(connection),
      ...options,
    });
  }

  #watched(network: Network): Network {
    return {
      listen: (options) => network.listen(options),
      dial: async (url, options) => {
        this.dials.push(url);
        const connection = await network.dial(url, options);
        const send = connection.send.bind(connection);
        connection.send = (frame) => {
          this.frames.push(frame.slice());
          send(frame);
        };
        return connection;
      },
    };
  }

  say(to: Member, text: string, control = false): boolean {
    return this.mesh.send(to.id, new TextEncoder().encode(text), control);
  }

  ups(of: Member): number {
    return this.events.filter((event) => event === `up ${of.name}`).length;
  }

  logged(code: string): string[] {
    return this.logs.filter((line) => line.startsWith("warn") && line.includes(code));
  }
}

/** Names are "m1" to "m9": the number is the id. */
const idOf = (name: string): MemberId => memberId(Number(name.slice(1)));
const nameOf = (id: MemberId): string => `m${id}`;
const urlOf = (name: string): string => `ws://${name}:7401`;
const listOf = (...members: { readonly id: MemberId; readonly name: string }[]) =>
  members.map(({ id, name }) => ({ id, urls: [urlOf(name)] }));

/** Members in a simulated world. */
class MeshWorld {
  readonly world: SimulatedWorld;

  constructor(worldSeed = 1) {
    this.world = new SimulatedWorld({ seed: worldSeed });
  }

  host(name: string): Host {
    return this.world.host(name);
  }

  async start(name: string, options: Partial<PeerMeshOptions> = {}): Promise<Member> {
    const member = new Member(this.host(name).boot(), name, options);
    await this.world.settle(member.mesh.listen());
    return member;
  }

  /** Two members that know each other. */
  async two(
    forFirst: Partial<PeerMeshOptions> = {},
    forSecond: Partial<PeerMeshOptions> = {},
  ): Promise<{ one: Member; two: Member }> {
    const one = await this.start("m1", forFirst);
    const two = await this.start("m2", forSecond);
    two.mesh.setPeers(listOf(one));
    one.mesh.setPeers(listOf(two));
    return { one, two };
  }

  async connected(forFirst: Partial<PeerMeshOptions> = {}, forSecond: Partial<PeerMeshOptions> = {}) {
    const both = await this.two(forFirst, forSecond);
    expect(await this.together(both.one, both.two)).toBe(true);
    return both;
  }

  together(one: Member, two: Member, withinMs = 10_000): Promise<boolean> {
    return this.world.until(() => one.mesh.connected(two.id) && two.mesh.connected(one.id), withinMs);
  }

  cut(one: Member, two: Member): void {
    this.world.network.cut(one.name, two.name);
    this.world.network.cut(two.name, one.name);
  }

  heal(one: Member, two: Member): void {
    this.world.network.heal(one.name, two.name);
    this.world.network.heal(two.name, one.name);
  }

  run(ms: number): Promise<void> {
    return this.world.runFor(ms);
  }
}

describe("PeerMesh: connecting", () => {
  test("two members connect, exchange hellos, and exchange messages", async () => {
    const meshWorld = new MeshWorld();
    const { one, two } = await meshWorld.connected({ secret: "s" }, { secret: "s" });
    expect(one.events).toEqual(["hello m2 m2", "up m2"]);
    expect(two.events).toEqual(["hello m1 m1", "up m1"]);
    expect(one.say(two, "a")).toBe(true);
    expect(two.say(one, "b")).toBe(true);
    one.mesh.flush();
    two.mesh.flush();
    await meshWorld.run(20);
    expect(two.received).toEqual(["m1:a"]);
    expect(one.received).toEqual(["m2:b"]);
    expect(one.mesh.connectedSince(two.id)).toBeGreaterThan(0);
    expect(one.mesh.connectedSince(idOf("m9"))).toBeUndefined();
  });

  test("only the member with the smaller id dials", async () => {
    const meshWorld = new MeshWorld();
    const { one, two } = await meshWorld.connected();
    await meshWorld.run(30_000);
    expect(one.dials).toEqual([urlOf("m2")]);
    expect(two.dials).toEqual([]);
    expect([one.ups(two), two.ups(one)]).toEqual([1, 1]);
  });

  test("if both dial at once on a slow start, one connection stays and no warning is logged", async () => {
    const meshWorld = new MeshWorld();
    for (const [from, to] of [
      ["m1", "m2"],
      ["m2", "m1"],
    ] as const) {
      meshWorld.world.network.delay(from, to, 40);
    }
    const { one, two } = await meshWorld.connected();
    await meshWorld.run(5_000);
    expect(two.dials.length).toBeGreaterThan(0);
    expect([one.ups(two), two.ups(one)]).toEqual([1, 1]);
    expect([...one.logs, ...two.logs].filter((line) => line.startsWith("warn"))).toEqual([]);
  });

  test("in either start order, members connect within about a second", async () => {
    for (const [first, second] of [
      ["m1", "m2"],
      ["m2", "m1"],
    ] as const) {
      const meshWorld = new MeshWorld();
      const early = await meshWorld.start(first);
      early.mesh.setPeers([{ id: idOf(second), urls: [urlOf(second)] }]);
      await meshWorld.run(20_000);
      const late = await meshWorld.start(second);
      late.mesh.setPeers(listOf(early));
      expect(await meshWorld.together(early, late, 1_200)).toBe(true);
    }
  });

  test.each([
    ["no address", []],
    ["a wrong address", ["ws://nowhere:1"]],
    ["a broken address", ["nonsense"]],
  ])("the larger id dials where the smaller knows %s", async (_what, urls) => {
    const meshWorld = new MeshWorld();
    const one = await meshWorld.start("m1");
    const two = await meshWorld.start("m2");
    one.mesh.setPeers([{ id: two.id, urls }]);
    two.mesh.setPeers(listOf(one));
    // At once: a starting member does not wait to be dialled.
    expect(await meshWorld.together(one, two, 200)).toBe(true);
    expect(two.dials).toEqual([urlOf("m1")]);
    await meshWorld.run(20_000);
    expect([one.ups(two), two.ups(one)]).toEqual([1, 1]);
  });

  test("tries further addresses in turn, and reports a wrong member at one of them", async () => {
    const meshWorld = new MeshWorld();
    const one = await meshWorld.start("m1");
    const two = await meshWorld.start("m2");
    const three = await meshWorld.start("m3");
    two.mesh.setPeers(listOf(one));
    one.mesh.setPeers([{ id: two.id, urls: [urlOf("m3"), urlOf("m2")] }]);
    expect(await meshWorld.together(one, two)).toBe(true);
    expect(one.logged("MEMBER_MISMATCH")[0]).toContain("this is member 3, not 2");
    expect(three.logged("MEMBER_MISMATCH")[0]).toContain("this is member 3, not 2");
  });

  test("new addresses are used at once", async () => {
    const meshWorld = new MeshWorld();
    const one = await meshWorld.start("m1");
    const two = await meshWorld.start("m2");
    two.mesh.setPeers(listOf(one));
    one.mesh.setPeers([{ id: two.id, urls: ["ws://nowhere:1"] }]);
    await meshWorld.run(2_000);
    one.mesh.setPeers(listOf(two));
    expect(await meshWorld.together(one, two, 100)).toBe(true);
  });

  test("a connection is up only once both sides have handled the other's hello", async () => {
    const meshWorld = new MeshWorld();
    let release = (): void => {};
    const { one, two } = await meshWorld.two(
      {},
      {
        onHello: () =>
          new Promise((resolve) => {
            release = resolve;
          }),
      },
    );
    await meshWorld.run(1_000);
    expect([one.mesh.connected(two.id), two.mesh.connected(one.id)]).toEqual([false, false]);
    expect(one.say(two, "early")).toBe(false);
    release();
    expect(await meshWorld.together(one, two, 100)).toBe(true);
    await meshWorld.run(100);
    expect(two.received).toEqual([]);
  });

  test("a rejected hello is retried, and both logs say why", async () => {
    const meshWorld = new MeshWorld();
    let rejected = 0;
    const { one, two } = await meshWorld.two(
      {},
      {
        onHello: async () => {
          if (rejected++ < 2) throw new RangeError("malformed hello");
        },
      },
    );
    expect(await meshWorld.together(one, two)).toBe(true);
    expect(one.logged("malformed hello").length).toBe(1);
    expect(two.logged("malformed hello").length).toBe(1);
  });

  const rejections: readonly (readonly [string, Partial<PeerMeshOptions>, Partial<PeerMeshOptions>, string])[] = [
    [
      "another cluster",
      { self: { id: idOf("m1"), clusterId: clusterId(0xc2), incarnation: 1 } },
      {},
      "CLUSTER_MISMATCH member 2 belongs to cluster c1, not c2 (docs/operations/backup-and-restore.md#restore)",
    ],
    ["no secret where one is asked for", {}, { secret: "s" }, "UNAUTHENTICATED this member requires a cluster secret"],
    ["a secret where none is", { secret: "s" }, {}, "UNAUTHENTICATED this member has no cluster secret configured"],
    ["another secret", { secret: "s" }, { secret: "t" }, "UNAUTHENTICATED wrong cluster secret"],
  ];
  test.each(rejections)(
    "%s: never connects, is logged once on both sides, and is retried with backoff",
    async (_what, a, b, text) => {
      const meshWorld = new MeshWorld();
      const { one, two } = await meshWorld.two(a, b);
      await meshWorld.run(9_000);
      expect([...one.events, ...two.events]).toEqual([]);
      // Once as the dialling side, and at most once as the listening side.
      for (const { length } of [one.logged(text), two.logged(text)]) expect([1, 2]).toContain(length);
      expect(one.dials.length).toBeGreaterThan(5);
      expect(one.dials.length).toBeLessThan(30);
    },
  );

  test("an empty secret is BAD_CONFIG", async () => {
    expect(() => new Member(new MeshWorld().host("m1").boot(), "m1", { secret: "" })).toThrow(/secret is empty/);
  });

  test("an unknown member is rejected, and accepted once it is known", async () => {
    const meshWorld = new MeshWorld();
    const one = await meshWorld.start("m1");
    const two = await meshWorld.start("m2");
    one.mesh.setPeers(listOf(two));
    await meshWorld.run(3_000);
    expect(one.logged("MEMBER_NOT_FOUND")[0]).toContain("member 1 is not known to 2 (not yet added, or removed)");
    expect(one.mesh.connected(two.id)).toBe(false);
    two.mesh.setPeers(listOf(one));
    expect(await meshWorld.together(one, two, 1_200)).toBe(true);
  });

  test("an admitted unknown member stays a peer until its connection closes, or it is removed", async () => {
    const meshWorld = new MeshWorld();
    const view = { admits: true, isRemoved: false };
    const one = await meshWorld.start("m1");
    const two = await meshWorld.start("m2", { admitsUnknown: () => view.admits, isRemoved: () => view.isRemoved });
    one.mesh.setPeers(listOf(two));
    expect(await meshWorld.together(one, two, 1_200)).toBe(true);
    view.admits = false;
    two.mesh.setPeers([]);
    expect(two.mesh.connected(one.id)).toBe(true);

    one.mesh.setPeers([]);
    await meshWorld.run(100);
    one.mesh.setPeers(listOf(two));
    expect(await meshWorld.together(one, two, 1_200)).toBe(false);
    expect(two.mesh.traffic).toEqual([]);

    view.admits = true;
    expect(await meshWorld.together(one, two, 1_200)).toBe(true);
    view.isRemoved = true;
    two.mesh.setPeers([]);
    await meshWorld.run(100);
    expect(one.events.at(-1)).toMatch(/^down m2 MEMBER_REMOVED: /);
  });

  test("a removed member gets its queued messages, is disconnected, and stays out", async () => {
    const meshWorld = new MeshWorld();
    const { one, two } = await meshWorld.connected();
    one.say(two, "you were removed");
    one.mesh.setPeers([]);
    expect(one.mesh.connected(two.id)).toBe(false);
    await meshWorld.run(10_000);
    expect(two.received).toEqual(["m1:you were removed"]);
    expect(two.events.at(-1)).toMatch(/^down m1 MEMBER_REMOVED: /);
    expect([one.ups(two), two.ups(one)]).toEqual([1, 1]);
    await expect(meshWorld.world.settle(one.mesh.openStream(two.id))).rejects.toMatchObject({ code: "UNAVAILABLE" });
    await expect(meshWorld.world.settle(two.mesh.openStream(one.id))).rejects.toMatchObject({
      code: "MEMBER_NOT_FOUND",
    });
  });

  test("a member that was removed while offline learns it only from an authenticated peer", async () => {
    const notified: string[] = [];
    const options = (by: string): Partial<PeerMeshOptions> => ({
      onRemoved: (peer) => notified.push(`${nameOf(peer)} ${by}`),
    });
    for (const [first, second] of [
      ["m1", "m2"],
      ["m2", "m1"],
    ] as const) {
      notified.length = 0;
      const meshWorld = new MeshWorld();
      const away = await meshWorld.start(first, { secret: "s", ...options("told") });
      const other = await meshWorld.start(second, { secret: "s", isRemoved: (id) => id === away.id });
      other.mesh.setPeers([]);
      away.mesh.setPeers(listOf(other));
      await meshWorld.run(10_000);
      expect(notified).toContain(`${second} told`);
      expect(away.ups(other)).toBe(0);
      expect(away.logged("MEMBER_REMOVED")[0]).toContain(`member ${away.id} was removed from the cluster`);
      // The other members log nothing, since the removal was intended.
      expect(other.logged("MEMBER_REMOVED")).toEqual([]);
    }

    // An impostor at the peer's address, which lacks the secret but sends the error code.
    notified.length = 0;
    const meshWorld = new MeshWorld();
    const member = await meshWorld.start("m1", { secret: "s", ...options("fooled") });
    await meshWorld.world.settle(
      meshWorld
        .host("m2")
        .boot()
        .network.listen({
          url: urlOf("m2"),
          maxFrameBytes: 1 << 20,
          handshakeBytes: 1 << 20,
          allowedOrigins: [],
          onConnection: (connection) => {
            connection.onFrame = () => connection.close("MEMBER_REMOVED: believe me");
          },
        }),
    );
    member.mesh.setPeers(listOf({ id: idOf("m2"), name: "m2" }));
    await meshWorld.run(10_000);
    expect(member.logged("MEMBER_REMOVED")[0]).toContain("believe me");
    expect(notified).toEqual([]);
  });

  test("an address in use is ADDRESS_IN_USE, and a missing one is BAD_CONFIG", async () => {
    const meshWorld = new MeshWorld();
    await meshWorld.start("m1");
    const again = new Member(meshWorld.host("m2").boot(), "m2", { listenUrl: urlOf("m1") });
    await expect(meshWorld.world.settle(again.mesh.listen())).rejects.toMatchObject({ code: "ADDRESS_IN_USE" });
    const bad = new Member(meshWorld.host("m3").boot(), "m3", { listenUrl: "nonsense" });
    await expect(meshWorld.world.settle(bad.mesh.listen())).rejects.toMatchObject({ code: "BAD_CONFIG" });
  });
});

describe("PeerMesh: messages", () => {
  test("one flush is one frame: control first, then bulk, each in order", async () => {
    const meshWorld = new MeshWorld();
    const { one, two } = await meshWorld.connected();
    one.frames.length = 0;
    for (const text of ["b1", "b2"]) one.say(two, text);
    for (const text of ["c1", "c2"]) one.say(two, text, true);
    one.say(two, "b3");
    expect(one.frames.length).toBe(0);
    one.mesh.flush();
    one.mesh.flush();
    expect(one.frames.length).toBe(1);
    await meshWorld.run(10);
    expect(two.received).toEqual(["m1:c1", "m1:c2", "m1:b1", "m1:b2", "m1:b3"]);
  });

  test("send returns false for an unknown or unconnected peer, and for an empty or oversized message", async () => {
    const meshWorld = new MeshWorld();
    const { one, two } = await meshWorld.connected({}, { maxFrameBytes: 1_000 });
    expect(one.mesh.send(idOf("m9"), Uint8Array.of(1), true)).toBe(false);
    expect(one.mesh.send(two.id, new Uint8Array(0), true)).toBe(false);
    expect(one.mesh.send(two.id, new Uint8Array(985), true)).toBe(false);
    expect(one.mesh.send(two.id, new Uint8Array(984), true)).toBe(true);
    one.mesh.flush();
    await meshWorld.run(10);
    expect(two.received.map((line) => line.length)).toEqual([3 + 984]);
    meshWorld.world.network.crash("m2");
    await meshWorld.run(10);
    expect(one.say(two, "x")).toBe(false);
  });

  test("a peer on a slow connection gets each large message as soon as it has arrived, not all at once", async () => {
    const meshWorld = new MeshWorld();
    const { one, two } = await meshWorld.connected();
    one.frames.length = 0;
    const long = "x".repeat(1 << 20);
    for (const text of [long, long, long, "short"]) expect(one.say(two, text)).toBe(true);
    one.mesh.flush();
    expect(one.frames.map(({ length }) => length >> 20)).toEqual([1, 1, 1, 0]);
    await meshWorld.run(10);
    expect(two.received.map(({ length }) => length)).toEqual(
      [long, long, long, "short"].map((text) => 3 + text.length),
    );
  });

  test("splits a flush that exceeds the peer's frame limit into several frames", async () => {
    const meshWorld = new MeshWorld();
    const { one, two } = await meshWorld.connected({}, { maxFrameBytes: 1_000 });
    const texts = Array.from({ length: 40 }, (_, i) => String(i).padEnd(90, "."));
    for (const text of texts) expect(one.say(two, text)).toBe(true);
    one.frames.length = 0;
    one.mesh.flush();
    expect(one.frames.every((frame) => frame.length <= 1_000)).toBe(true);
    expect(one.frames.length).toBe(4);
    await meshWorld.run(10);
    expect(two.received).toEqual(texts.map((text) => `m1:${text}`));
    expect(one.mesh.connected(two.id)).toBe(true);
  });

  test("queues bulk messages up to 8 MiB plus one message, and control messages up to their own limit", async () => {
    const meshWorld = new MeshWorld();
    const { one, two } = await meshWorld.connected();
    meshWorld.world.network.cut("m1", "m2");
    const fill = (control: boolean): number => {
      let sent = 0;
      for (let i = 0; i < 1_000; i++) {
        if (!one.mesh.send(two.id, new Uint8Array(50_000), control)) break;
        sent += 50_000;
        if (i % 3 === 0) one.mesh.flush();
      }
      return sent;
    };
    const bulk = fill(false);
    expect(bulk).toBeGreaterThanOrEqual((8 << 20) - 50_000);
    expect(bulk).toBeLessThanOrEqual((8 << 20) + 50_000);
    const control = fill(true);
    expect(bulk + control).toBeGreaterThanOrEqual((12 << 20) - 50_000);
    expect(bulk + control).toBeLessThanOrEqual((12 << 20) + 50_000);
    expect(one.say(two, "x")).toBe(false);
    meshWorld.world.network.heal("m1", "m2");
    await meshWorld.run(100);
    expect(one.say(two, "x")).toBe(true);
    one.mesh.flush();
    await meshWorld.run(100);
    expect(two.received.length).toBe((bulk + control) / 50_000 + 1);
  });

  test("messages queued for a closed connection are not sent on the next", async () => {
    const meshWorld = new MeshWorld();
    const { one, two } = await meshWorld.connected();
    expect(one.say(two, "old")).toBe(true);
    meshWorld.cut(one, two);
    await meshWorld.run(4_000);
    expect(one.mesh.connected(two.id)).toBe(false);
    meshWorld.heal(one, two);
    expect(await meshWorld.together(one, two)).toBe(true);
    one.mesh.flush();
    one.say(two, "new");
    one.mesh.flush();
    await meshWorld.run(100);
    expect(two.received).toEqual(["m1:new"]);
  });
});

describe("PeerMesh: lost connections", () => {
  test("detects a killed member at once, and reconnects to its next incarnation", async () => {
    const meshWorld = new MeshWorld();
    const { one, two } = await meshWorld.connected();
    meshWorld.host("m2").kill("process");
    await meshWorld.run(20);
    expect(one.mesh.connected(two.id)).toBe(false);
    expect(one.events.at(-1)).toBe("down m2 connection lost: the other side died");
    await meshWorld.run(5_000);
    const again = await meshWorld.start("m2", { self: { id: two.id, clusterId: CLUSTER, incarnation: 2 } });
    again.mesh.setPeers(listOf(one));
    expect(await meshWorld.together(one, again, 1_200)).toBe(true);
  });

  test("redials with a growing, jittered backoff of at most a quarter of a second", async () => {
    const meshWorld = new MeshWorld(seed);
    const one = await meshWorld.start("m1");
    const other = await meshWorld.start("m2");
    const gone = [{ id: idOf("m9"), urls: [urlOf("m9")] }];
    const times: number[] = [];
    const otherTimes: number[] = [];
    one.mesh.setPeers(gone);
    other.mesh.setPeers(gone);
    for (let i = 0; i < 2_000; i++) {
      await meshWorld.run(5);
      if (one.dials.length > times.length) times.push(meshWorld.world.clock.now());
      if (other.dials.length > otherTimes.length) otherTimes.push(meshWorld.world.clock.now());
    }
    const pauses = times.slice(1).map((time, i) => time - times[i]!);
    expect(pauses[0]).toBeLessThan(120);
    expect(Math.max(...pauses)).toBeLessThanOrEqual(260);
    expect(pauses.at(-1)).toBeGreaterThan(110);
    expect(times.length).toBeLessThan(80);
    expect(times).not.toEqual(otherTimes);
  });

  test("redials at once after a long-lived connection", async () => {
    const meshWorld = new MeshWorld();
    const { one, two } = await meshWorld.connected();
    await meshWorld.run(10_000);
    const before = one.dials.length;
    meshWorld.world.network.crash("m2");
    await meshWorld.run(110);
    expect(one.dials.length).toBeGreaterThan(before);
    expect(two.ups(one)).toBe(1);
  });

  test.each(["both ways", "one way", "the other way"])(
    "a silent network (%s) is detected within three ping intervals",
    async (how) => {
      const meshWorld = new MeshWorld();
      const { one, two } = await meshWorld.connected();
      await meshWorld.run(10_000);
      if (how !== "the other way") meshWorld.world.network.cut("m1", "m2");
      if (how !== "one way") meshWorld.world.network.cut("m2", "m1");
      const deaf = how === "one way" ? two : one;
      await meshWorld.run(1_900);
      expect(deaf.mesh.connected(deaf === one ? two.id : one.id)).toBe(true);
      await meshWorld.run(1_200);
      expect(deaf.events.at(-1)).toMatch(/^down m\d nothing received for 3000 ms$/);
      meshWorld.heal(one, two);
      expect(await meshWorld.together(one, two, 2_500)).toBe(true);
      await meshWorld.run(10_000);
      expect(one.mesh.connected(two.id) && two.mesh.connected(one.id)).toBe(true);
    },
  );

  test("counts connections that stall soon after they open, until one lasts", async () => {
    const meshWorld = new MeshWorld();
    const { one, two } = await meshWorld.connected();
    const silences = (): number => two.mesh.traffic[0]!.stalls;
    for (let times = 1; times <= 3; times++) {
      // As if a large message were lost, and all others waited behind it.
      meshWorld.world.network.cut("m1", "m2");
      await meshWorld.run(3_100);
      expect(silences()).toBe(times);
      meshWorld.heal(one, two);
      expect(await meshWorld.together(one, two)).toBe(true);
    }
    await meshWorld.run(62_000);
    expect(silences()).toBe(0);
  });

  test("idle members stay connected without messages", async () => {
    const meshWorld = new MeshWorld();
    const { one, two } = await meshWorld.connected();
    await meshWorld.run(60_000);
    expect([one.ups(two), two.ups(one)]).toEqual([1, 1]);
    expect(one.events.some((event) => event.startsWith("down"))).toBe(false);
  });

  test("a short process pause closes no connection", async () => {
    const meshWorld = new MeshWorld();
    const { one, two } = await meshWorld.connected();
    meshWorld.host("m2").pause();
    await meshWorld.run(1_800);
    meshWorld.host("m2").resume();
    await meshWorld.run(10_000);
    expect([one.ups(two), two.ups(one)]).toEqual([1, 1]);
  });

  test("messages in both directions replace nine of ten pings", async () => {
    const meshWorld = new MeshWorld();
    const { one, two } = await meshWorld.connected();
    for (let i = 0; i < 60; i++) {
      for (const [from, to] of [[one, two] as const, [two, one] as const]) {
        from.say(to, "alive");
        from.mesh.flush();
      }
      await meshWorld.run(500);
    }
    expect([one.roundTrips.length, two.roundTrips.length, one.ups(two)]).toEqual([3, 3, 1]);
  });

  test("round trips are measured", async () => {
    const meshWorld = new MeshWorld();
    const { one, two } = await meshWorld.connected();
    meshWorld.world.network.delay("m1", "m2", 100);
    // The pings of one side replace most of the other side's.
    await meshWorld.run(35_000);
    expect(one.roundTrips.length).toBeGreaterThanOrEqual(4);
    expect(one.roundTrips.every((ms) => ms > 100 && ms < 110)).toBe(true);
    expect(two.roundTrips.length).toBeGreaterThanOrEqual(3);
  });

  test("a newer incarnation replaces the old connection, whose late frames are never delivered", async () => {
    const meshWorld = new MeshWorld();
    const { one, two } = await meshWorld.connected();
    // The first incarnation's frames are delayed. It dies, and the next incarnation connects by another route.
    one.say(two, "from the first run");
    meshWorld.world.network.delay("m1", "m2", 400);
    one.mesh.flush();
    meshWorld.world.network.delay("m1", "m2", 0);
    const next = new Member(
      { ...hostWorld(meshWorld, "m1b"), network: meshWorld.world.network.endpoint("m1b") },
      "m1",
      {
        self: { id: one.id, clusterId: CLUSTER, incarnation: 2 },
        listenUrl: "ws://m1b:7401",
      },
    );
    await meshWorld.world.settle(next.mesh.listen());
    next.mesh.setPeers(listOf(two));
    expect(await meshWorld.world.until(() => next.mesh.connected(two.id), 300)).toBe(true);
    next.say(two, "from the second run");
    next.mesh.flush();
    await meshWorld.run(2_000);
    expect(two.received).toEqual(["m1:from the second run"]);
    expect(two.events).toEqual([
      "hello m1 m1",
      "up m1",
      "hello m1 m1",
      "down m1 replaced by a newer connection",
      "up m1",
    ]);
    // The old incarnation is rejected while the newer one is connected.
    expect(one.mesh.connected(two.id)).toBe(false);
    expect(two.logged("a newer incarnation of 1 is connected").length).toBe(1);
  });

  test("close closes every connection with a reason, accepts no more, and fires no callback afterwards", async () => {
    const meshWorld = new MeshWorld();
    const { one, two } = await meshWorld.connected();
    await meshWorld.world.settle(two.mesh.openStream(one.id));
    const { events } = one;
    const before = events.length;
    await meshWorld.world.settle(Promise.all([one.mesh.close(), one.mesh.close()]));
    await meshWorld.run(100);
    expect(events.length).toBe(before);
    expect(two.events.at(-1)).toBe("down m1 STOPPED: this member is closing");
    expect(one.say(two, "x")).toBe(false);
    one.mesh.flush();
    one.mesh.setPeers(listOf(two));
    await meshWorld.run(10_000);
    expect(one.dials.length).toBe(1);
    expect([one.ups(two), two.ups(one)]).toEqual([1, 1]);
    await expect(meshWorld.world.settle(one.mesh.openStream(two.id))).rejects.toMatchObject({ code: "UNAVAILABLE" });
  });

  test("closing during a dial or handshake leaves nothing behind", async () => {
    for (let ms = 0; ms < 15; ms++) {
      const meshWorld = new MeshWorld(ms + 1);
      const { one, two } = await meshWorld.two();
      await meshWorld.run(ms);
      await meshWorld.world.settle(one.mesh.close());
      const ups = one.ups(two);
      await meshWorld.run(8_000);
      expect(one.ups(two)).toBe(ups);
      expect(two.mesh.connected(one.id)).toBe(false);
    }
  });

  test("closing leaves no timer that would keep its process alive", async () => {
    for (let ms = 0; ms < 15; ms++) {
      const meshWorld = new MeshWorld(ms + 1);
      const { one, two } = await meshWorld.two();
      await meshWorld.run(ms);
      await meshWorld.world.settle(Promise.all([one.mesh.close(), two.mesh.close()]));
      // The frames in flight have arrived by then.
      await meshWorld.run(20);
      expect(meshWorld.world.clock.nextTime(), `closed after ${ms} ms`).toBeUndefined();
    }
  });
});

describe("PeerMesh: streams", () => {
  test.each(["m1", "m2"])("%s opens one, and both sides send on it alongside the messages", async (from) => {
    const meshWorld = new MeshWorld();
    const both = await meshWorld.connected({ secret: "s" }, { secret: "s" });
    const [opener, other] = from === "m1" ? [both.one, both.two] : [both.two, both.one];
    const heard: string[] = [];
    const stream = await meshWorld.world.settle(opener.mesh.openStream(other.id));
    stream.onFrame = (frame) => void heard.push(`opener ${frame.length}`);
    stream.onClose = (reason) => void heard.push(`opener ${reason}`);
    stream.send(new Uint8Array(64 << 10));
    await meshWorld.run(50);
    const taken = other.streams[0]!;
    taken.onFrame = (frame) => void heard.push(`other ${frame.length}`);
    taken.onClose = (reason) => void heard.push(`other ${reason}`);
    taken.send(new Uint8Array(1));
    stream.send(new Uint8Array(2));
    await meshWorld.run(50);
    taken.close("done");
    await meshWorld.run(50);
    expect(heard.sort()).toEqual(["opener 1", "opener done", "other 2", "other done"]);
    expect([opener.ups(other), other.ups(opener)]).toEqual([1, 1]);
  });

  test("a peer that cannot be dialled opens the stream itself", async () => {
    const meshWorld = new MeshWorld();
    const [one, two] = [await meshWorld.start("m1"), await meshWorld.start("m2")];
    one.mesh.setPeers([{ id: two.id, urls: ["ws://behind-nat:7401"] }]);
    two.mesh.setPeers(listOf(one));
    expect(await meshWorld.together(one, two)).toBe(true);
    const heard: number[] = [];
    const stream = await meshWorld.world.settle(one.mesh.openStream(two.id));
    stream.onFrame = (frame) => void heard.push(frame.length);
    stream.send(new Uint8Array(2));
    await meshWorld.run(50);
    two.streams[0]!.onFrame = (frame) => void heard.push(frame.length);
    two.streams[0]!.send(new Uint8Array(1));
    stream.send(new Uint8Array(3));
    await meshWorld.run(50);
    expect(heard.sort()).toEqual([1, 3]);
    expect([one.streams.length, two.streams.length]).toEqual([0, 1]);
  });

  test("handlers set at once lose no frame, on either side", async () => {
    const meshWorld = new MeshWorld();
    const heard: number[] = [];
    const { one, two } = await meshWorld.connected(
      {},
      {
        onStream: (_from, connection) => {
          connection.onFrame = (frame) => void heard.push(frame[0]!);
          connection.send(Uint8Array.of(100));
        },
      },
    );
    for (let i = 0; i < 20; i++) {
      const stream = await meshWorld.world.settle(
        one.mesh.openStream(two.id).then((connection) => {
          connection.onFrame = (frame) => void heard.push(frame[0]!);
          connection.send(Uint8Array.of(i));
          return connection;
        }),
      );
      await meshWorld.run(20);
      stream.close("done");
    }
    expect(heard.filter((n) => n === 100).length).toBe(20);
    expect(heard.filter((n) => n < 100)).toEqual(Array.from({ length: 20 }, (_, i) => i));
  });

  test("opening one to an unreachable, unknown or rejecting peer fails with a specific error", async () => {
    const meshWorld = new MeshWorld();
    const { one, two } = await meshWorld.connected();
    await expect(meshWorld.world.settle(one.mesh.openStream(idOf("m9")))).rejects.toMatchObject({
      code: "UNAVAILABLE",
    });
    meshWorld.cut(one, two);
    await expect(meshWorld.world.settle(one.mesh.openStream(two.id))).rejects.toMatchObject({ code: "UNAVAILABLE" });
  });
});

describe("PeerMesh: untrusted peers and corrupt frames", () => {
  /** Completes the handshake as m1, and can then send arbitrary frames. */
  async function rogue(meshWorld: MeshWorld, target: Member): Promise<Connection> {
    const world = meshWorld.host("rogue").boot();
    const connection = await meshWorld.world.settle(
      world.network.dial(urlOf(target.name), { maxFrameBytes: 1 << 20, timeoutMs: 1_000 }),
    );
    const done = new Promise<void>((resolve, reject) => {
      new Handshake(
        connection,
        {
          self: { id: idOf("m1"), clusterId: CLUSTER, incarnation: 1 },
          clock: world.clock,
          random: world.random,
          hmac: world.hmac,
          secret: undefined,
          maxFrameBytes: 1 << 20,
          timeoutMs: 1_000,
          hello: () => new Uint8Array(0),
          onHello: async () => {},
          admit: () => undefined,
        },
        { onDone: () => resolve(), onFailed: reject },
        { target: target.id, purpose: "messages", url: urlOf(target.name) },
      );
    });
    await meshWorld.world.settle(done);
    return connection;
  }

  const frames: readonly (readonly [string, Uint8Array])[] = [
    ["cut short", numbered(1, 0, 0, 0, 9, 1)],
    ["half a length", numbered(1, 0, 0)],
    ["an empty message", numbered(1, 0, 0, 0, 0)],
    ["no number", Uint8Array.of(0, 0, 0, 1, 7)],
    ["a number beyond 2^53", Uint8Array.of(0, 0, 0, 8, 255, 0, 0, 0, 0, 0, 0, 0)],
    ["nothing", new Uint8Array(0)],
    ["an own frame of no kind", Uint8Array.of(0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 0)],
  ];
  test.each(frames)("a malformed frame (%s) closes only that connection, with a reason", async (_what, frame) => {
    const meshWorld = new MeshWorld();
    const two = await meshWorld.start("m2");
    const three = await meshWorld.start("m3");
    two.mesh.setPeers([{ id: idOf("m1"), urls: [] }, ...listOf(three)]);
    three.mesh.setPeers(listOf(two));
    expect(await meshWorld.together(two, three)).toBe(true);
    const connection = await rogue(meshWorld, two);
    let reason = "";
    connection.onClose = (text) => {
      reason = text;
    };
    await meshWorld.run(10);
    expect(two.mesh.connected(idOf("m1"))).toBe(true);
    connection.send(frame);
    await meshWorld.run(100);
    expect(reason).toMatch(/^INVALID_REQUEST: malformed frame: /);
    expect(two.logs.some((line) => line.includes("a peer sent a malformed frame"))).toBe(true);
    expect(two.events.at(-1)).toMatch(/^down m1 INVALID_REQUEST/);
    expect(two.mesh.connected(three.id)).toBe(true);
  });

  test("drops a duplicate frame, but delivers a late one", async () => {
    const meshWorld = new MeshWorld();
    const two = await meshWorld.start("m2");
    two.mesh.setPeers([{ id: idOf("m1"), urls: [] }]);
    const connection = await rogue(meshWorld, two);
    await meshWorld.run(10);
    for (const number of [1, 1, 3, 2, 3, 2, 4, 0]) connection.send(numbered(number, 0, 0, 0, 1, 64 + number));
    await meshWorld.run(50);
    expect(two.received).toEqual(["m1:A", "m1:C", "m1:B", "m1:D"]);
    expect(two.mesh.connected(idOf("m1"))).toBe(true);
  });

  test("delivers each message once over a network that duplicates everything", async () => {
    const meshWorld = new MeshWorld();
    meshWorld.world.network.duplicate("m1", "m2", 1);
    meshWorld.world.network.duplicate("m2", "m1", 1);
    const { one, two } = await meshWorld.connected();
    for (let i = 0; i < 100; i++) {
      one.say(two, `${i}`, i % 2 === 0);
      one.mesh.flush();
      await meshWorld.run(5);
    }
    await meshWorld.run(1_000);
    expect(two.received).toEqual(Array.from({ length: 100 }, (_, i) => `m1:${i}`));
  });

  test("delivers the messages before the corruption", async () => {
    const meshWorld = new MeshWorld();
    const two = await meshWorld.start("m2");
    two.mesh.setPeers([{ id: idOf("m1"), urls: [] }]);
    const connection = await rogue(meshWorld, two);
    await meshWorld.run(10);
    connection.send(numbered(1, 0, 0, 0, 1, 65, 0, 0, 0, 5));
    await meshWorld.run(10);
    expect(two.received).toEqual(["m1:A"]);
  });

  test("a message handler that throws closes that connection, without crashing the event loop", async () => {
    const meshWorld = new MeshWorld();
    const { one, two } = await meshWorld.connected(
      {},
      {
        onMessage: () => {
          throw new Error("cannot read this");
        },
      },
    );
    one.say(two, "x");
    one.mesh.flush();
    await meshWorld.run(20);
    expect(one.events.at(-1)).toMatch(/^down m2 INVALID_REQUEST: malformed frame: cannot read this/);
    expect(await meshWorld.together(one, two)).toBe(true);
  });

  test("an unsolicited pong gives no round-trip time", async () => {
    const meshWorld = new MeshWorld();
    const two = await meshWorld.start("m2");
    two.mesh.setPeers([{ id: idOf("m1"), urls: [] }]);
    const connection = await rogue(meshWorld, two);
    await meshWorld.run(10);
    for (const at of [-1, 1e300, Number.NaN, Number.POSITIVE_INFINITY, 0]) {
      const pong = new Uint8Array(13);
      pong[4] = 2;
      new DataView(pong.buffer).setFloat64(5, at);
      connection.send(pong);
    }
    await meshWorld.run(50);
    expect(two.roundTrips).toEqual([]);
    expect(two.mesh.connected(idOf("m1"))).toBe(true);
  });

  test("any number of silent unauthenticated connections block no member, and are closed", async () => {
    const meshWorld = new MeshWorld();
    const two = await meshWorld.start("m2");
    const world = meshWorld.host("crowd").boot();
    const reasons: string[] = [];
    for (let i = 0; i < 100; i++) {
      const connection = await meshWorld.world.settle(
        world.network.dial(urlOf("m2"), { maxFrameBytes: 1_000, timeoutMs: 1_000 }),
      );
      connection.onClose = (reason) => void reasons.push(reason);
    }
    await meshWorld.run(10);
    expect(reasons.length).toBe(68);
    expect(reasons.every((reason) => reason === "TOO_MANY_REQUESTS: too many handshakes at once")).toBe(true);
    const one = await meshWorld.start("m1");
    two.mesh.setPeers(listOf(one));
    one.mesh.setPeers(listOf(two));
    expect(await meshWorld.together(one, two, 100)).toBe(true);
    await meshWorld.run(6_000);
    expect(reasons.length).toBe(100);
    expect(two.logged("TOO_MANY_REQUESTS").length).toBe(1);
  });

  test(`delivers nothing wrong and recovers under loss, duplication, reordering, partitions and crashes (seed ${seed})`, async () => {
    for (let round = 0; round < 6; round++) {
      const meshWorld = new MeshWorld(seed + round);
      const random = meshWorld.world.random("trouble");
      const names = ["m1", "m2", "m3"];
      const members = new Map<string, Member>();
      let incarnation = 1;
      const start = async (name: string): Promise<void> => {
        const self = { id: idOf(name), clusterId: CLUSTER, incarnation: incarnation++ };
        const member = await meshWorld.start(name, { self, secret: "s" });
        member.mesh.setPeers(names.filter((n) => n !== name).map((n) => ({ id: idOf(n), urls: [urlOf(n)] })));
        members.set(name, member);
      };
      for (const name of names) await start(name);
      const said = new Set<string>();
      let count = 0;
      const talk = (): void => {
        for (const [name, member] of members) {
          for (const other of names) {
            if (other === name) continue;
            const text = `${count++}`;
            if (member.mesh.send(idOf(other), new TextEncoder().encode(text), random() < 0.5))
              said.add(`${other}<${name}:${text}`);
          }
          member.mesh.flush();
        }
      };
      for (let i = 0; i < 60; i++) {
        const from = names[randomInt(random, 0, 2)]!;
        const to = names[randomInt(random, 0, 2)]!;
        const { network } = meshWorld.world;
        const what = randomInt(random, 0, 6);
        if (what === 0) network.loss(from, to, random() * 0.5);
        else if (what === 1) network.duplicate(from, to, random() * 0.5);
        else if (what === 2) network.reorder(from, to, random() * 0.5);
        else if (what === 3) network.delay(from, to, random() * 500);
        else if (what === 4) network.cut(from, to);
        else if (what === 5) network.heal(from, to);
        else {
          meshWorld.host(from).kill("process");
          await start(from);
        }
        talk();
        await meshWorld.run(random() * 1_000);
      }
      for (const from of names) {
        for (const to of names) {
          const { network } = meshWorld.world;
          network.heal(from, to);
          network.loss(from, to, 0);
          network.duplicate(from, to, 0);
          network.reorder(from, to, 0);
          network.delay(from, to, 0);
        }
      }
      const all = [...members.values()];
      const whole = (): boolean => all.every((m) => all.every((o) => o === m || m.mesh.connected(o.id)));
      expect(await meshWorld.world.until(whole, 12_000), `round ${round}`).toBe(true);
      await meshWorld.run(15_000);
      expect(whole()).toBe(true);
      for (const member of all) member.received.length = 0;
      talk();
      await meshWorld.run(50);
      for (const member of all) {
        expect(member.received.length).toBe(2);
        for (const line of member.received) expect(said.has(`${member.name}<${line}`)).toBe(true);
      }
    }
  });
});

/** A frame of messages with the mesh's sequence number. */
function numbered(number: number, ...rest: number[]): Uint8Array {
  return Uint8Array.of(0, 0, 0, 8, 0, 0, 0, 0, 0, 0, 0, number, ...rest);
}

/** A host's world without its network. */
function hostWorld(meshWorld: MeshWorld, name: string) {
  const { clock, random, hmac } = meshWorld.host(name).boot();
  return { clock, random, hmac };
}

describe("PeerMesh over real sockets", () => {
  const open: PeerMesh[] = [];
  afterEach(async () => {
    for (const mesh of open.splice(0)) await mesh.close();
  });

  const until = async (holds: () => boolean): Promise<void> => {
    while (!holds()) await new Promise((resolve) => setImmediate(resolve));
  };

  test("three members connect, send and stream, undisturbed by unauthenticated clients and garbage", async () => {
    const world = {
      network: new WebSocketNetwork(),
      clock: new NodeClock(),
      random: new NodeRandom(),
      hmac: (key: Uint8Array, data: Uint8Array) => new Uint8Array(createHmac("sha256", key).update(data).digest()),
    };
    const members = ["m1", "m2", "m3"].map(
      (name) => new Member(world, name, { listenUrl: "ws://127.0.0.1:0", secret: "a secret" }),
    );
    for (const { mesh } of members) open.push(mesh);
    const urls = await Promise.all(members.map(({ mesh }) => mesh.listen()));
    const list = members.map(({ id }, i) => ({ id, urls: [urls[i]!] }));
    // Let only the smaller id dial. On a slow machine two members would dial each other, and messages on the losing
    // connection would be lost, which is allowed.
    for (const { mesh, id } of members) {
      mesh.setPeers(list.filter((peer) => peer.id !== id).map((peer) => (id < peer.id ? peer : { ...peer, urls: [] })));
    }
    await until(() => members.every((m) => members.every((o) => o === m || m.mesh.connected(o.id))));
    for (const { mesh, id } of members) mesh.setPeers(list.filter((peer) => peer.id !== id));

    const stranger = await world.network.dial(urls[0]!, { maxFrameBytes: 1_000, timeoutMs: 5_000 });
    let reason = "";
    stranger.onClose = (text) => {
      reason = text;
    };
    stranger.send(new Uint8Array(200).fill(0x51));
    await until(() => reason !== "");
    expect(reason).toMatch(/^INVALID_REQUEST: malformed handshake/);
    const flood = await world.network.dial(urls[0]!, { maxFrameBytes: 1_000, timeoutMs: 5_000 });
    let flooded = false;
    flood.onClose = () => {
      flooded = true;
    };
    flood.send(new Uint8Array(4 << 20));
    await until(() => flooded);

    const [one, two, three] = members as [Member, Member, Member];
    const big = new Uint8Array(700_000).fill(65);
    expect(one.mesh.send(three.id, big, false)).toBe(true);
    for (let i = 0; i < 100; i++) one.say(two, `${i}`, i % 2 === 0);
    one.mesh.flush();
    await until(() => two.received.length === 100 && three.received.length === 1);
    expect(three.received[0]!.length).toBe(3 + big.length);
    expect(two.received.slice(0, 2)).toEqual(["m1:0", "m1:2"]);

    // More than the kernel accepts at once. The mesh reuses the buffer for the next frame, but only once it is free.
    const sent: string[] = [];
    for (
      let letter = "a";
      one.say(three, letter.repeat(big.length), true);
      letter = String.fromCharCode(97 + sent.length)
    ) {
      sent.push(letter);
      one.mesh.flush();
    }
    await until(() => three.received.length === 1 + sent.length);
    expect(three.received.slice(1).map((text) => [...new Set(text.slice(3))].join(""))).toEqual(sent);

    // From the larger id to the smaller.
    const stream = await three.mesh.openStream(one.id);
    const heard: number[] = [];
    stream.onFrame = (frame) => void heard.push(frame.length);
    stream.send(new Uint8Array(64 << 10));
    await until(() => one.streams.length === 1);
    one.streams[0]!.send(new Uint8Array(5));
    await until(() => heard.length === 1);
    stream.close("done");
    expect(members.flatMap(({ events }) => events).filter((event) => event.startsWith("down"))).toEqual([]);
    await one.mesh.close();
    await until(() => two.events.at(-1) === "down m1 STOPPED: this member is closing");
  });
});
