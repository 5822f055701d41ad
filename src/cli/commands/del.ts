/** `quorate del`: deletes a key or a range. */

import type { QuorateCommand } from "../command.ts";
import { requestAndPrint } from "../connection.ts";
import { fail } from "../exit.ts";
import { addDelFlags, type DelFlags } from "../kv/flags.ts";
import { delRequest } from "../kv/operations.ts";

export function registerDel(program: QuorateCommand): void {
  const command = program
    .subcommand("del", "delete a key or a range of keys")
    .argument("<key>")
    .argument("[range_end]", "end of the range (exclusive); also pass --range");
  addDelFlags(command)
    .examples("$ quorate del greeting", "$ quorate del jobs/ --prefix --prev-kv")
    .run(async (globals, key: string, rangeEnd: string | undefined, options: DelFlags) => {
      const request = delRequest(key, rangeEnd, options);
      if (options.range === true && (options.prefix === true || options.fromKey === true)) {
        fail("badArguments", "`--range` cannot be set at the same time as `--prefix` or `--from-key`, choose one");
      }
      if (options.range === true && rangeEnd === undefined) fail("badArguments", "`--range` needs a range_end");
      if (rangeEnd !== undefined && options.range !== true) {
        // Warn as etcdctl does: a user who meant two keys, not a range, can still stop the command.
        process.stderr.write(
          `warning: this deletes every key from ${key} up to ${rangeEnd}, not these two keys; stop with Ctrl-C, or pass --range\n`,
        );
        const { setTimeout: delay } = await import("node:timers/promises");
        await delay(2_000);
      }
      await requestAndPrint(globals, request);
    });
}
