/** The resources that a snapshot download holds on its member, and that they are always released. */
import { describe, expect, test } from "vitest";
import { clusterId, type MemberId, memberId, type Term, term } from "../../../src/base/ids.ts";
import type { SnapshotPartResult } from "../../../src/protocol/responses.ts";
import { SnapshotSessions } from "../../../src/server/services/snapshot-sessions.ts";
import { VirtualClock } from "../../../src/testing/virtual-clock.ts";
import { outcome } from "../../support/failure.ts";
import { seededRandom } from "../../support/random.ts";
import { stateOf } from "../../support/snapshot.ts";
import { bytes } from "../../support/state.ts";

const { state } = await stateOf((member) => {
  for (let i = 0; i < 40; i++) member.ask({ kind: "put", key: bytes(`k${i}`), value: bytes("v".repeat(50_000)) });
});

class Rig {
  readonly clock = new VirtualClock();
  /** The open LevelDB snapshots, and the chunks read from them. */
  held = 0;
  chunks = 0;
  readonly soft: { role: "follower"; term: Term; leader: MemberId | undefined } = {
    role: "follower",
    term: term(1),
    leader: memberId(7n),
  };
  readonly sessions: SnapshotSessions;

  constructor() {
    this.sessions = new SnapshotSessions({
      clock: this.clock,
      random: seededRandom(3),
      lifetimeMs: 120_000,
      raftHost: {
        soft: this.soft,
        pinned: { bytes: 0, isOverLimit: false, roomBytes: Infinity, blocker: undefined, essentialReader: undefined },
        peerClusterId: clusterId(5n),
        id: memberId(6n),
        stateBytes: () => state.sizeBytes(),
        snapshot: async () => {
          const snapshot = state.snapshot();
          this.held += 1;
          const rig = this;
          return {
            ...snapshot,
            async *stream(session) {
              for await (const chunk of snapshot.stream(session)) {
                rig.chunks += 1;
                yield chunk;
              }
            },
            close: async () => {
              await snapshot.close();
              this.held -= 1;
            },
          };
        },
      },
    });
  }

  open(signal?: AbortSignal): Promise<SnapshotPartResult> {
    return this.sessions.handle({ kind: "snapshot" }, signal);
  }

  part(session: number, part: number, signal?: AbortSignal): Promise<SnapshotPartResult> {
    return this.sessions.handle({ kind: "snapshot", session, part }, signal);
  }

  pass(ms: number): void {
    const until = this.clock.now() + ms;
    for (;;) {
      const next = this.clock.nextTime();
      if (next === undefined || next > until) break;
      this.clock.runNext();
    }
    this.clock.advanceTo(until);
  }

  /** Cleanup finishes in later event loop iterations. */
  async settled(held: number): Promise<void> {
    for (let turn = 0; turn < 1_000 && this.held !== held; turn++)
      await new Promise((resolve) => setImmediate(resolve));
    expect(this.held).toBe(held);
  }
}

describe("SnapshotSessions", () => {
  test("produces parts on request, and closes the session with the last one", async () => {
    const rig = new Rig();
    let response = await rig.open();
    expect(response).toMatchObject({ revision: 41, isLast: false });
    const { session } = response;
    let parts = 1;
    let bytesSent = response.bytes.length;
    for (; !response.isLast; parts++) {
      // A slow reader: nothing is prepared beyond what it requested.
      expect(rig.chunks).toBeLessThanOrEqual(5 * parts);
      rig.pass(10_000);
      response = await rig.part(session, parts);
      bytesSent += response.bytes.length;
    }
    expect(parts).toBeGreaterThan(5);
    expect(bytesSent).toBeGreaterThan(2_000_000);
    expect(rig.sessions.count).toBe(0);
    await rig.settled(0);
    expect(await outcome(rig.part(session, parts))).toBe("INVALID_REQUEST");
  });

  test("a snapshot of a member without a leader does not count as a backup: others may have newer writes", async () => {
    const rig = new Rig();
    const backup = async (): Promise<number> => {
      let response = await rig.open();
      for (let part = 1; !response.isLast; part++) response = await rig.part(response.session, part);
      return rig.sessions.lastBackupAt;
    };
    rig.soft.leader = undefined;
    expect(await backup()).toBe(0);
    rig.soft.leader = memberId(7n);
    expect(await backup()).toBeGreaterThan(0);
  });

  test("an idle session expires, and no session lives forever", async () => {
    const rig = new Rig();
    const { session } = await rig.open();
    rig.pass(29_999);
    expect(rig.sessions.count).toBe(1);
    rig.pass(1);
    await rig.settled(0);
    expect(await outcome(rig.part(session, 1))).toBe("INVALID_REQUEST");

    // Even a busy session lasts at most two minutes here.
    const long = await rig.open();
    for (let part = 1; part <= 6; part++) {
      await rig.part(long.session, part);
      rig.pass(20_000);
    }
    await rig.settled(0);
    expect(await outcome(rig.part(long.session, 7))).toBe("INVALID_REQUEST");
  });

  test("a close, an abort and the member's shutdown each release a session", async () => {
    const rig = new Rig();
    const closed = await rig.open();
    await rig.sessions.handle({ kind: "snapshot", session: closed.session, close: true }, undefined);
    await rig.settled(0);

    const stop = new AbortController();
    const aborted = await rig.open(stop.signal);
    const part = rig.part(aborted.session, 1, stop.signal);
    stop.abort();
    expect(await outcome(part)).toBe("INVALID_REQUEST");
    await rig.settled(0);
    // Aborted before the first read: nothing is held.
    expect(await outcome(rig.open(stop.signal))).toBe("CANCELLED");
    await rig.settled(0);

    const { session } = await rig.open();
    const last = rig.part(session, 1);
    rig.sessions.stop();
    expect(await outcome(last)).toBe("STOPPED");
    await rig.settled(0);
    expect(rig.clock.nextTime()).toBeUndefined();
  });

  test("allows four sessions at a time, and serves each part once and in order", async () => {
    const rig = new Rig();
    // Even if the requests overlap.
    const opening = Array.from({ length: 9 }, () => rig.open());
    const settled = await Promise.allSettled(opening);
    const opened = settled.flatMap((each) => (each.status === "fulfilled" ? [each.value] : []));
    expect(new Set(opened.map(({ session }) => session)).size).toBe(4);
    await rig.settled(4);
    expect(await outcome(rig.open())).toBe("TOO_MANY_REQUESTS");
    const { session } = opened[0]!;
    expect(await outcome(rig.part(session, 0))).toBe("INVALID_REQUEST");
    expect(await outcome(rig.part(session, 2))).toBe("INVALID_REQUEST");
    const first = rig.part(session, 1);
    expect(await outcome(rig.part(session, 1))).toBe("INVALID_REQUEST");
    expect(await outcome(first)).toBe("done");
    rig.sessions.stop();
    await rig.settled(0);
  });
});
