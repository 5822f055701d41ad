import { expect, onTestFinished, test, vi } from "vitest";
import { onShutdownSignal, SAME_INTERRUPT_MS } from "../../../src/cli/signals.ts";

/** Listens with fake timers. `interrupt` calls only the new listeners, and not those of vitest. */
function listen() {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const before = process.listeners("SIGINT");
  const added = () => process.listeners("SIGINT").filter((listener) => !before.includes(listener));
  const handler = vi.fn();
  const interrupt = (): void => {
    for (const listener of added()) listener("SIGINT");
  };
  return { handler, added, interrupt, remove: onShutdownSignal(handler) };
}

test("a Ctrl-C that arrives twice counts once, and a later one counts again", () => {
  const { handler, interrupt, remove } = listen();
  interrupt();
  vi.advanceTimersByTime(SAME_INTERRUPT_MS);
  interrupt();
  expect(handler).toHaveBeenCalledTimes(1);
  vi.advanceTimersByTime(1);
  interrupt();
  expect(handler).toHaveBeenCalledTimes(2);
  remove();
  vi.runAllTimers();
});

test("after a Ctrl-C, the listener stays until the second signal has had its time", () => {
  const { added, interrupt, remove } = listen();
  interrupt();
  remove();
  expect(added()).toHaveLength(1);
  vi.advanceTimersByTime(SAME_INTERRUPT_MS);
  expect(added()).toEqual([]);
});

test("without a Ctrl-C, the listener is removed at once", () => {
  const { added, remove } = listen();
  remove();
  expect(added()).toEqual([]);
});
