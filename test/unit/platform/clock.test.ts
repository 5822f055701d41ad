/** The system clock, in real time. Upper bounds are generous, but forbidden behaviour is checked exactly. */
import { describe, expect, test, vi } from "vitest";
import { NodeClock } from "../../../src/platform/node/clock.ts";

const clock = new NodeClock();

/** Blocks the event loop, so that timers fire late. */
function block(ms: number): void {
  const until = clock.now() + ms;
  while (clock.now() < until);
}

describe("NodeClock", () => {
  test("is monotonic, and has wall-clock time", () => {
    let last = clock.now();
    for (let i = 0; i < 1_000; i++) {
      const now = clock.now();
      expect(now).toBeGreaterThanOrEqual(last);
      last = now;
    }
    expect(Math.abs(clock.wallNow() - Date.now())).toBeLessThan(1_000);
  });

  test("after never fires early, not even by a fraction of a millisecond", async () => {
    await Promise.all(
      Array.from({ length: 60 }, async (_, i) => {
        const ms = 1 + i * 0.7;
        const due = clock.now() + ms;
        await new Promise<void>((resolve) => clock.after(ms, resolve));
        expect(clock.now()).toBeGreaterThanOrEqual(due);
      }),
    );
  });

  test("after runs in the order of deadlines, at once where the deadline has passed", async () => {
    const ran: string[] = [];
    await new Promise<void>((resolve) => {
      // On a busy machine, two timers with close deadlines may both be late, and then swap order.
      clock.after(250, () => resolve(void ran.push("later")));
      clock.after(-5, () => void ran.push("passed"));
      clock.after(5, () => void ran.push("soon"));
    });
    expect(ran).toEqual(["passed", "soon", "later"]);
  });

  test("a cancelled timer does not fire, and a delay of months does not fire at once", async () => {
    let ran = 0;
    const count = (): void => void ran++;
    clock.after(5, count).cancel();
    const beat = clock.every(2, count);
    beat.cancel();
    beat.cancel();
    const far = [2 ** 31, 2 ** 40, Number.POSITIVE_INFINITY].map((ms) => clock.after(ms, count));
    await new Promise<void>((resolve) => clock.after(30, resolve));
    expect(ran).toBe(0);
    for (const timer of far) timer.cancel();
  });

  test("every does not drift: a late tick shortens the next wait", () => {
    const scripted = new NodeClock();
    const now = vi.spyOn(scripted, "now").mockReturnValue(0);
    const after = vi.spyOn(scripted, "after").mockReturnValue({ cancel() {} });
    scripted.every(10, () => {});
    for (const at of [14, 20, 37]) {
      now.mockReturnValue(at);
      after.mock.lastCall![1]();
    }
    expect(after.mock.calls.map(([ms]) => ms)).toEqual([10, 6, 10, 3]);
  });

  test("every skips ticks missed in a stall instead of catching up, and keeps its schedule", async () => {
    const step = 10;
    const startedAt = clock.now();
    const beats: number[] = [];
    await new Promise<void>((resolve) => {
      const timer = clock.every(step, () => {
        beats.push(clock.now() - startedAt);
        if (beats.length === 1) block(55);
        if (beats.length < 4) return;
        timer.cancel();
        resolve();
      });
    });
    expect(beats[1]!).toBeGreaterThanOrEqual(65);
    // One tick for the stall, and the next at its own scheduled time: no burst.
    expect(beats[3]! - beats[1]!).toBeGreaterThanOrEqual(step);
  });

  test("every continues after a callback throws", async () => {
    const seen: unknown[] = [];
    const caught = (error: unknown): void => void seen.push(error);
    const before = process.listeners("uncaughtException");
    process.removeAllListeners("uncaughtException");
    process.on("uncaughtException", caught);
    try {
      let beats = 0;
      await new Promise<void>((resolve) => {
        const timer = clock.every(2, () => {
          if (++beats === 1) throw new Error("one bad beat");
          timer.cancel();
          resolve();
        });
      });
      expect(seen).toHaveLength(1);
    } finally {
      process.removeListener("uncaughtException", caught);
      for (const listener of before) process.on("uncaughtException", listener);
    }
  });

  test("defer runs callbacks in order, after pending events", async () => {
    const ran: string[] = [];
    await new Promise<void>((resolve) => {
      clock.defer(() => void ran.push("first"));
      clock.defer(() => resolve(void ran.push("second")));
      void Promise.resolve().then(() => ran.push("microtask"));
    });
    expect(ran).toEqual(["microtask", "first", "second"]);
  });

  test("timers keep the process alive until they are cancelled", () => {
    const timers = (): number => process.getActiveResourcesInfo().filter((name) => name === "Timeout").length;
    const before = timers();
    const held = [clock.after(60_000, () => {}), clock.every(60_000, () => {})];
    expect(timers()).toBe(before + 2);
    for (const timer of held) timer.cancel();
    expect(timers()).toBe(before);
  });
});
