import { onTestFinished, vi } from "vitest";

/**
 * Collects the process warnings until the test ends, instead of printing them. Call it before the test opens a client,
 * because a client may still warn when it closes.
 */
export function processWarnings(): string[] {
  const warnings: string[] = [];
  const spy = vi.spyOn(process, "emitWarning").mockImplementation((warning) => void warnings.push(String(warning)));
  onTestFinished(() => spy.mockRestore());
  return warnings;
}
