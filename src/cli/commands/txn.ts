/** `quorate txn`: reads compares and two lists of operations from stdin, and runs one of the lists. */
import type { QuorateCommand } from "../command.ts";
import { requestAndPrint } from "../connection.ts";

export function registerTxn(program: QuorateCommand): void {
  program
    .subcommand(
      "txn",
      "run a transaction from stdin: compares, success and failure operations, an empty line after each",
    )
    .option("-i, --interactive", "print a prompt before each block")
    .examples(
      '$ printf \'value("a") = "1"\\n\\nput a 2\\n\\nget a\\n\\n\' | quorate txn',
      "$ quorate txn --interactive",
    )
    .run(async (globals, options: { readonly interactive?: boolean }) => {
      const { readTxn } = await import("../kv/txn-input.ts");
      await requestAndPrint(globals, await readTxn(options.interactive === true));
    });
}
