/**
 * A thread or process that executes commands on data directories: `{ open }`, `times` times concurrently; `{ restore,
 * file }`; `{ put }` writes that many large values; `{ cwd }` changes its working directory; `{ copy, to }` copies a
 * directory. It responds with a list of codes, "done" for success, and keeps its members open until `{ close: true }`.
 */
import { cpSync } from "node:fs";
import { parentPort } from "node:worker_threads";
import { Node, restoreSnapshot, StoreError } from "../../src/index.ts";

export interface OpenerCommand {
  readonly open?: string;
  readonly times?: number;
  readonly restore?: string;
  readonly file?: string;
  readonly put?: number;
  readonly cwd?: string;
  readonly copy?: string;
  readonly to?: string;
  readonly close?: boolean;
}

const LARGE = "x".repeat(500_000);
const open: Node[] = [];

async function carryOut({ open: dir, restore, file, put = 0, cwd, copy, to, close }: OpenerCommand): Promise<void> {
  if (cwd !== undefined) process.chdir(cwd);
  if (copy !== undefined) cpSync(copy, to!, { recursive: true });
  for (let i = 0; i < put; i++) await open[0]!.client().put(`large/${i}`, LARGE);
  if (dir !== undefined) open.push(await Node.open({ dir }));
  else if (restore !== undefined) await restoreSnapshot({ dir: restore, file: file! });
  else if (close) for (const node of open.splice(0)) await node.close();
}

async function answer(order: OpenerCommand): Promise<void> {
  const codes = Array.from({ length: order.times ?? 1 }, () =>
    carryOut(order).then(
      () => "done",
      (error) => (StoreError.is(error) ? `${error.code}` : String(error)),
    ),
  );
  const all = await Promise.all(codes);
  if (parentPort === null) process.send!(all);
  else parentPort.postMessage(all);
}

(parentPort ?? process).on("message", (order: OpenerCommand) => void answer(order));
