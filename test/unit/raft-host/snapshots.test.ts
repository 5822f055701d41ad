/** Snapshot transfer between two members that the test controls. A silent peer is abandoned, but a slow one is not. */
import { expect, test } from "vitest";
import { memberId, term } from "../../../src/base/ids.ts";
import { silent } from "../../../src/platform/log.ts";
import { type ReceiverHost, SnapshotAcceptor, SnapshotSender } from "../../../src/raft-host/snapshot/transfer.ts";
import { KEY_SPACE } from "../../../src/state-machine/state-store.ts";
import { createState, StateBackend } from "../../../src/storage/state-backend.ts";
import { SimulatedWorld } from "../../../src/testing/world.ts";
import type { Connection } from "../../../src/transport/network.ts";
import { at, checksum, conf } from "../../support/storage.ts";

const A = memberId(1n);
const B = memberId(2n);
const STALL_MS = 1_000;

/** The two ends of one stream. Sent data arrives in the next event loop iteration, unless the sender is `gone`. */
class Stream {
  readonly closed: string[] = [];
  gone = false;
  readonly near: Connection;
  readonly far: Connection;

  constructor(world: SimulatedWorld) {
    const end = (other: () => Connection): Connection => ({
      remote: "other",
      bufferedBytes: 0,
      send: (frame) => {
        if (this.gone && other() === this.far) return;
        const bytes = frame.slice();
        world.clock.after(1, () => {
          if (this.closed.length === 0) other().onFrame(bytes);
        });
      },
      close: (reason) => {
        if (this.closed.length > 0 || (this.gone && other() === this.far)) return;
        this.closed.push(reason);
        world.clock.after(1, () => other().onClose(reason));
      },
      onFrame: () => {},
      onClose: () => {},
    });
    this.near = end(() => this.far);
    this.far = end(() => this.near);
  }
}

async function rig(
  onReceived: ReceiverHost["onReceived"] = async (_from, _message, state) => state.close(),
  gone: () => boolean = () => false,
) {
  const world = new SimulatedWorld({ seed: 4 });
  const warnings: string[] = [];
  const log = { ...silent, warn: (_fields: object, message: string) => warnings.push(message) };
  const [sending, receiving] = [world.host("n1").boot(log), world.host("n2").boot()];
  // Keys in a key space that the state machine ignores.
  const keyOf = (i: number): Uint8Array => Uint8Array.of(KEY_SPACE.conf, i);
  const records = Array.from({ length: 40 }, (_, i) => [keyOf(i), new Uint8Array(60_000)] as const);
  await world.settle(createState(sending.disk, "state-1", at(50, 2), records, checksum));
  const state = await world.settle(StateBackend.open({ disk: sending.disk, stateNumber: 1, checksum }));
  const reception = new SnapshotAcceptor(receiving, STALL_MS, {
    stateNumber: () => 1,
    installing: () => false,
    applied: () => at(1, 1).index,
    onContact: () => {},
    onDiskFull: () => {},
    onReceived,
  });
  let stream = new Stream(world);
  const ends: string[] = [];
  const forms: string[] = [];
  const follower = { match: 0 };
  const sender = new SnapshotSender(
    {
      openStream: async () => {
        stream = new Stream(world);
        stream.gone = gone();
        reception.accept(A, stream.far);
        return stream.near;
      },
    },
    world.clock,
    sending.log,
    STALL_MS,
    {
      term: () => term(2),
      snapshot: () => {
        const snapshot = state.snapshot();
        return {
          ...snapshot,
          stream: (session, acceptsBlocks) => {
            forms.push(acceptsBlocks === true ? "blocks" : "single revisions");
            return snapshot.stream(session, acceptsBlocks);
          },
        };
      },
      isTooMuchPinned: () => false,
      checkpoint: () => [],
      confOf: async () => ({ ...conf, voters: [A, B] }),
      matchOf: () => follower.match,
      done: (_to, session, status) => ends.push(`${session} ${status}`),
    },
  );
  return { world, sender, reception, disk: receiving.disk, ends, forms, follower, warnings, stream: () => stream };
}

test("a silent sender is abandoned, and the next one is accepted", async () => {
  let gone = true;
  const { world, sender, ends, stream } = await rig(undefined, () => gone);
  sender.start(B, 1);
  await world.runFor(STALL_MS - 10);
  const first = stream();
  expect(first.closed).toEqual([]);
  await world.runFor(20);
  expect(first.closed).toEqual([`nothing received for ${STALL_MS} ms`]);
  gone = false;
  sender.start(B, 2);
  expect(await world.until(() => ends.includes("2 ok"), 5_000)).toBe(true);
});

test.each([
  [true, "ok", 1],
  [false, "aborted", 0],
])("an abort overtakes the last response (the follower has installed the snapshot: %s)", async (has, status, sent) => {
  const { world, sender, ends, follower } = await rig(async (_from, _message, state) => {
    follower.match = has ? 50 : 49;
    sender.abort(B, 1);
    await state.close();
  });
  sender.start(B, 1);
  expect(await world.until(() => ends.length > 0, 5_000)).toBe(true);
  expect([ends, sender.sent]).toEqual([[`1 ${status}`], sent]);
});

test("a follower gets whole blocks of revisions", async () => {
  const { world, sender, ends, forms } = await rig();
  sender.start(B, 1);
  expect(await world.until(() => ends.length > 0, 5_000)).toBe(true);
  expect([ends, forms]).toEqual([["1 ok"], ["blocks"]]);
});

test("a member that was added after the last flush gets no snapshot yet, because it would ignore it", async () => {
  const { world, sender, ends, forms } = await rig();
  sender.start(memberId(99n), 1);
  expect(await world.until(() => ends.length > 0, 5_000)).toBe(true);
  expect([ends, forms]).toEqual([["1 failed"], []]);
});

test("a receiver that cannot be reached does not fill the log", async () => {
  const { world, sender, ends, warnings } = await rig(undefined, () => true);
  for (let session = 1; session <= 3; session++) {
    sender.start(B, session);
    expect(await world.until(() => ends.length === session, 5_000)).toBe(true);
  }
  expect(warnings).toEqual(["a snapshot was not delivered"]);
});

test("snapshots that keep failing get a backoff, and only the first ones count as progress", async () => {
  let isBroken = true;
  const { world, sender, ends } = await rig(async (_from, _message, state) => {
    if (isBroken) throw new Error("a defect");
    await state.close();
  });
  const attempt = async (session: number) => {
    // The receiver is busy until it has seen the end of the last stream.
    await world.runFor(10);
    const startedAt = world.clock.now();
    let hasProgress = false;
    sender.start(B, session);
    await world.until(() => {
      hasProgress ||= sender.chunksOf(B) > 0;
      return ends.length === session;
    }, 5_000);
    return { hasProgress, ms: world.clock.now() - startedAt };
  };
  const attempts: Awaited<ReturnType<typeof attempt>>[] = [];
  for (let session = 1; session <= 7; session++) attempts.push(await attempt(session));
  expect(attempts.map(({ hasProgress }) => hasProgress)).toEqual([true, true, true, false, false, false, false]);
  const backoffs = attempts.map(({ ms }) => Math.round((ms - attempts[0]!.ms) / 100) * 100 || 0);
  expect(backoffs).toEqual([0, 100, 200, 400, 800, 1_600, 1_600]);
  // A success ends the backoff.
  isBroken = false;
  await attempt(8);
  isBroken = true;
  expect(await attempt(9)).toEqual({ hasProgress: true, ms: expect.closeTo(attempts[0]!.ms, -2) });
});

test("waits for a receiver that is slow to install the snapshot", async () => {
  const slow = 5 * STALL_MS;
  const { world, sender, ends } = await rig(async (_from, _message, state) => {
    await new Promise<void>((resolve) => world.clock.after(slow, resolve));
    await state.close();
  });
  sender.start(B, 1);
  await world.runFor(slow - 100);
  expect(ends).toEqual([]);
  expect(await world.until(() => ends.length > 0, 1_000)).toBe(true);
  expect(ends).toEqual(["1 ok"]);
});

test("closing removes a partly received snapshot", async () => {
  const { world, sender, reception, disk, ends } = await rig();
  sender.start(B, 1);
  const states = (): Promise<string[]> =>
    disk.list("").then((names) => names.filter((name) => name.startsWith("state-")));
  let found: string[] = [];
  for (let ms = 0; ms < STALL_MS && found.length === 0; ms++) {
    await world.runFor(1);
    found = await world.settle(states());
  }
  expect(found).toEqual(["state-2.part"]);
  await world.settle(reception.close());
  expect(await world.settle(states())).toEqual([]);
  await world.settle(reception.close());
  await world.runFor(STALL_MS);
  expect(ends).toEqual(["1 failed"]);
});
