/** Reads a transaction from stdin. `txn-parser.ts` has the grammar. */
import { isUtf8 } from "node:buffer";
import { createInterface } from "node:readline/promises";
import { textOf } from "../../platform/node/files.ts";
import type { TxnRequest } from "../../protocol/requests.ts";
import { fail } from "../exit.ts";
import { readStdin } from "../prompts.ts";
import { parseTxn, TxnBlocks } from "./txn-parser.ts";

const PROMPTS = ["compares:", "success requests (get, put, del):", "failure requests (get, put, del):"];

export async function readTxn(interactive: boolean): Promise<TxnRequest> {
  try {
    if (interactive) return await readInteractively();
    const input = await readStdin("the transaction");
    const text = textOf(input);
    if (text.includes("\ufffd") && !isUtf8(input)) {
      throw new Error('the input is not valid UTF-8: write other bytes as in "\\xff"');
    }
    return parseTxn(text);
  } catch (error) {
    return fail("invalidInput", (error as Error).message);
  }
}

/** Reads line by line, so that a syntax error is reported at once. */
async function readInteractively(): Promise<TxnRequest> {
  const input = createInterface({ input: process.stdin });
  try {
    const blocks = new TxnBlocks();
    process.stdout.write(`${PROMPTS[0]}\n`);
    for await (const line of input) {
      const before = blocks.ended;
      blocks.line(line);
      if (blocks.ended === PROMPTS.length) break;
      if (blocks.ended > before) process.stdout.write(`${PROMPTS[blocks.ended]}\n`);
    }
    return blocks.request();
  } finally {
    input.close();
  }
}
