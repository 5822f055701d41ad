/** Reads from the terminal, or from a pipe. */

import { CommandError, fail } from "./exit.ts";

/** Reads a line from the terminal without echo. `otherwise` is the error message if there is no terminal. */
export async function promptHidden(
  question: string,
  otherwise: string = "--user has no password: use --user name:password",
): Promise<string> {
  if (!process.stdin.isTTY) fail("badArguments", otherwise);
  const [{ createInterface }, { Writable }] = await Promise.all([import("node:readline"), import("node:stream")]);
  process.stderr.write(question);
  const silent = new Writable({ write: (_chunk, _encoding, done) => done() });
  const lines = createInterface({ input: process.stdin, output: silent, terminal: true });
  try {
    return await new Promise<string>((resolve, reject) => {
      lines.once("line", resolve);
      lines.once("close", () => reject(new CommandError("interrupted", "interrupted")));
    });
  } finally {
    lines.close();
    process.stderr.write("\n");
  }
}

/** At a terminal, first prompts for `what`. */
export async function readStdin(what: string): Promise<Uint8Array> {
  if (process.stdin.isTTY) process.stderr.write(`type ${what}, and press Ctrl-D twice at its end\n`);
  const chunks: Buffer[] = [];
  try {
    for await (const chunk of process.stdin) chunks.push(chunk as Buffer);
  } catch (error) {
    fail("io", `cannot read stdin: ${(error as Error).message}`);
  }
  return Buffer.concat(chunks);
}
