/**
 * The output of a run, the same for both harnesses: `history.jsonl`, `faults.jsonl`, `run.json` and `report.html`. The
 * report is rendered from the other files, so it can be regenerated from a directory that a user sends.
 */

import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { History } from "../../../src/testing/history.ts";
import type { RunRecord } from "./checkers/run-record.ts";
import { faultSchedule, type RunSummary, renderReport } from "./report.ts";

export function writeRunFolder(dir: string, summary: RunSummary, history: History<RunRecord>): void {
  const run = `${JSON.stringify(summary, undefined, 2)}\n`;
  const lines = history.toJsonLines();
  mkdirSync(dir, { recursive: true, mode: 0o700 });
  const files = {
    "history.jsonl": lines,
    "faults.jsonl": faultSchedule(lines),
    "run.json": run,
    "report.html": renderReport(run, lines),
  };
  for (const [name, text] of Object.entries(files)) writeFileSync(join(dir, name), text, { mode: 0o600 });
}
