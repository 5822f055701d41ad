/** `quorate watch`: prints watch events, and can run a command for them. */

import type { QuorateCommand } from "../command.ts";
import { fail } from "../exit.ts";
import { addWatchFlags, type WatchFlags } from "../kv/flags.ts";

export function registerWatch(program: QuorateCommand): void {
  const command = program
    .subcommand("watch", "watch a key or a range of keys: print each event, or run a command for it")
    .usage("[options] [key] [range_end] [-- command args...]")
    .argument("[words...]", "the key, the end of the range (exclusive), and after -- the command");
  addWatchFlags(command)
    .option("-i, --interactive", "read watches from stdin, one per line: watch [flags] key [range_end] [-- command]")
    .examples(
      "$ quorate watch greeting",
      "$ quorate watch jobs/ --prefix --rev 1 --prev-kv",
      "$ quorate watch config/ --prefix -- sh -c 'echo $ETCD_WATCH_KEY'",
      "$ quorate watch app.json -- sh -c 'cat >app.json && ./reload.sh'",
    )
    .run(async (globals, words: readonly string[], options: WatchFlags & { readonly interactive?: boolean }) => {
      const { watchInteractively, watchOnce } = await import("../kv/watching.ts");
      if (options.interactive === true) {
        if (words.length > 0) fail("badArguments", "with --interactive the watches come from stdin, not as arguments");
        await watchInteractively(globals);
        return;
      }
      await watchOnce(globals, words, options, process.argv);
    });
}
