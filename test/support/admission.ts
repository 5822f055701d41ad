import { onTestFinished, vi } from "vitest";
import { Admission } from "../../src/transport/node/admission.ts";

/** Call this before the first connection to the port. From then on, only the test advances the port's time. */
export function watchPort() {
  const { tick } = Admission.prototype;
  const [admit, ticker] = [vi.spyOn(Admission.prototype, "admit"), vi.spyOn(Admission.prototype, "tick")];
  ticker.mockImplementation(() => {});
  onTestFinished(() => [admit, ticker].forEach((spy) => void spy.mockRestore()));
  const admission = (): Admission | undefined => admit.mock.contexts[0] as Admission | undefined;
  return {
    advance(seconds: number): void {
      for (let i = 0; i < seconds; i++) tick.call(admission()!);
    },
    admitted: (): number => admit.mock.calls.length,
    open: (): number => [...(admission()?.sockets ?? [])].filter(({ socket }) => !socket.destroyed).length,
    identified: (): number => [...(admission()?.sockets ?? [])].filter(({ handler }) => handler).length,
  };
}
