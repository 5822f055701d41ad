/**
 * What a run leaves, the same for both harnesses: `history.jsonl`, `faults.jsonl`, `run.json` and `report.html`. The
 * page is made from the texts of the others, so it can be made again from a folder that somebody sends.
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
