/** `quorate lock`: holds a distributed lock until Ctrl-C, or while a command runs. */

import type { QuorateCommand } from "../command.ts";
import { fail } from "../exit.ts";
import { afterDashes, wholeNumber } from "../flags.ts";
import type { LockFlags } from "../hold-lock.ts";

const append = (name: string, names: readonly string[] = []): readonly string[] => [...names, name];

export function registerLock(program: QuorateCommand): void {
  program
    .subcommand("lock", "hold a distributed lock until Ctrl-C, or while a command runs")
    .usage("[options] <name> [-- command args...]")
    .argument("<name>", "name of the lock")
    .argument("[command...]", "command to run while the lock is held; write -- before it if it has flags")
    .option("--ttl <seconds>", "session TTL: seconds until a crashed holder's lock is released", wholeNumber(1), 10)
    .option("--try", "exit with 75 instead of waiting if the lock is busy")
    .option("--read", "hold a read lock, together with other readers")
    .option("--permits <n>", "hold one of the n permits of a semaphore", wholeNumber(1))
    .option("--weight <n>", "with --permits: hold n of the permits at once", wholeNumber(1))
    .option("--and <name>", "acquire this name too, without deadlock (repeatable)", append)
    .option("--status", "print the holders and the waiters instead")
    .examples(
      "$ quorate lock locks/nightly",
      "$ quorate lock locks/nightly -- sh -c 'echo fencing token $QUORATE_LOCK_TOKEN'",
      "  without a command, prints the lock's key; with one, exits with its exit code",
      "$ quorate lock --permits 3 locks/exports -- ./export.sh",
      "$ quorate lock --status locks/nightly",
    )
    .run(async (globals, name: string, words: readonly string[], options: LockFlags) => {
      // With an unset variable, `quorate lock $NAME -- command` has no name. Do not mistake the command for the name.
      if (1 + words.length === afterDashes().length) fail("badArguments", "a lock needs a name before --");
      const { holdLock, printLockStatus } = await import("../hold-lock.ts");
      await (options.status === true ? printLockStatus : holdLock)(globals, name, words, options);
    });
}
