/** `quorate get`: reads a key or a range. */

import type { QuorateCommand } from "../command.ts";
import { print, withClient } from "../connection.ts";
import { fail } from "../exit.ts";
import { addGetFlags, type GetFlags } from "../kv/flags.ts";
import { getRequest, readRange } from "../kv/operations.ts";

export function registerGet(program: QuorateCommand): void {
  const command = program
    .subcommand("get", "get a key or a range of keys")
    .argument("<key>")
    .argument("[range_end]", "end of the range (exclusive)");
  addGetFlags(command)
    .examples("$ quorate get greeting", "$ quorate get jobs/ --prefix --limit 10 -w json")
    .run(async (globals, key: string, rangeEnd: string | undefined, options: GetFlags) => {
      const request = getRequest(key, rangeEnd, options);
      const { keysOnly, countOnly = false, printValueOnly: valueOnly = false } = options;
      const only = { "--keys-only": keysOnly, "--count-only": countOnly, "--print-value-only": valueOnly };
      const [first, second] = Object.entries(only).flatMap(([flag, isSet]) => (isSet === true ? [flag] : []));
      if (second !== undefined) {
        fail("badArguments", `\`${first}\` and \`${second}\` cannot be set at the same time, choose one`);
      }
      if (valueOnly && globals.format !== "simple") {
        fail("badArguments", "print-value-only is only for `--write-out=simple`");
      }
      // JSON output needs all keys at once, and a count has no keys to paginate.
      const paginate = globals.format === "simple" && !countOnly;
      await withClient(globals, async (client, call) => {
        let count = 0;
        for await (const response of readRange(request, paginate, (page) => client.request(page, call))) {
          count += response.result.kvs.length;
          await print(globals, response, { valueOnly, countOnly });
        }
        // Scripts expect no output, as from etcdctl. A user at a terminal may have mistyped the key.
        if (count === 0 && paginate && process.stderr.isTTY) process.stderr.write("no such key\n");
      });
    });
}
