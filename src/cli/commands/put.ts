/** `quorate put`: writes one key. */

import type { QuorateCommand } from "../command.ts";
import { requestAndPrint } from "../connection.ts";
import { fail } from "../exit.ts";
import { addPutFlags, type PutFlags } from "../kv/flags.ts";
import { putOf } from "../kv/operations.ts";
import { readStdin } from "../prompts.ts";

export function registerPut(program: QuorateCommand): void {
  const command = program
    .subcommand("put", "put a key; the value comes from stdin when it is not given")
    .argument("<key>")
    .argument("[value]");
  addPutFlags(command)
    .examples(
      "$ quorate put greeting hello",
      "$ quorate put greeting < file",
      "$ quorate put service up --lease 694d5765fc71500b",
      "$ quorate put -- -key -value",
    )
    .run(async (globals, key: string, value: string | undefined, options: PutFlags) => {
      const request = putOf(key, value, options);
      if (options.ignoreValue === true && value !== undefined) {
        fail("badArguments", "put command needs only 1 argument when 'ignore-value' is set");
      }
      const piped = value === undefined && options.ignoreValue !== true ? await readStdin("the value") : undefined;
      // A script with an unset variable must not overwrite the value with an empty one.
      if (piped?.length === 0) fail("badArguments", 'no value given, and none on stdin; an empty one is ""');
      await requestAndPrint(globals, { ...request, value: piped ?? request.value });
    });
}
