/** `quorate compaction`: compacts the key history below a revision. */
import type { QuorateCommand } from "../command.ts";
import { requestAndPrint } from "../connection.ts";
import { wholeNumber } from "../flags.ts";

export function registerCompaction(program: QuorateCommand): void {
  program
    .command("compaction")
    .alias("compact")
    .description("compact the key history: discard all revisions before the given one")
    .argument("<revision>", "older revisions can no longer be read", wholeNumber(-Number.MAX_SAFE_INTEGER))
    .option("--physical", "wait until the space has been reclaimed")
    .examples("$ quorate compaction 1234", "$ quorate compaction 1234 --physical")
    .run((globals, revision: number, { physical }: { readonly physical?: boolean }) =>
      requestAndPrint(globals, { kind: "compact", revision, physical }, { revision }),
    );
}
