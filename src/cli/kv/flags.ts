/**
 * The flags of `get`, `put`, `del` and `watch`. They also apply to the input lines of `txn` and interactive `watch`.
 */
import { Command } from "commander";
import { normalizeBooleanFlags, wholeNumber } from "../flags.ts";

export interface GetFlags {
  readonly consistency: string;
  readonly order: string;
  readonly sortBy: string;
  readonly limit?: number;
  readonly prefix?: boolean;
  readonly fromKey?: boolean;
  readonly rev?: number;
  readonly keysOnly?: boolean;
  readonly countOnly?: boolean;
  readonly printValueOnly?: boolean;
  readonly minCreateRev?: number;
  readonly maxCreateRev?: number;
  readonly minModRev?: number;
  readonly maxModRev?: number;
}

export function addGetFlags<C extends Command>(command: C): C {
  const revision = wholeNumber(0);
  return command
    .option("--consistency <l|s>", "l: linearizable; s: serializable, served by one member and possibly stale", "l")
    .option("--order <order>", "order of the results: ASCEND or DESCEND", "")
    .option("--sort-by <target>", "sort by CREATE, KEY, MODIFY, VALUE or VERSION", "")
    .option("--limit <n>", "return at most this many keys", wholeNumber(0))
    .option("--prefix", "all keys with this prefix")
    .option("--from-key", "all keys greater than or equal to this key")
    .option("--rev <n>", "read at this revision", revision)
    .option("--keys-only", "print only the keys")
    .option("--count-only", "print only the number of keys")
    .option("--print-value-only", "print only the values")
    .option("--min-create-rev <n>", "created at this revision or later", revision)
    .option("--max-create-rev <n>", "created at this revision or earlier", revision)
    .option("--min-mod-rev <n>", "modified at this revision or later", revision)
    .option("--max-mod-rev <n>", "modified at this revision or earlier", revision);
}

export interface PutFlags {
  readonly lease?: string;
  readonly prevKv?: boolean;
  readonly ignoreValue?: boolean;
  readonly ignoreLease?: boolean;
}

export function addPutFlags<C extends Command>(command: C): C {
  return command
    .option("--lease <id>", "attach this lease (hexadecimal)")
    .option("--prev-kv", "print the previous key and value")
    .option("--ignore-value", "keep the current value")
    .option("--ignore-lease", "keep the current lease");
}

export interface DelFlags {
  readonly prefix?: boolean;
  readonly fromKey?: boolean;
  readonly range?: boolean;
  readonly prevKv?: boolean;
}

export function addDelFlags<C extends Command>(command: C): C {
  return command
    .option("--prefix", "all keys with this prefix")
    .option("--from-key", "all keys greater than or equal to this key")
    .option("--range", "the two arguments are a range")
    .option("--prev-kv", "print the deleted keys and values");
}

export interface WatchFlags {
  readonly prefix?: boolean;
  readonly rev?: number;
  readonly prevKv?: boolean;
  readonly progressNotify?: boolean;
}

export function addWatchFlags<C extends Command>(command: C): C {
  return command
    .option("--prefix", "all keys with this prefix")
    .option("--rev <n>", "start watching at this revision", wholeNumber(0))
    .option("--prev-kv", "also print the key and value before each change")
    .option("--progress-notify", "print progress notifications: the revision that the watch has reached");
}

/** Parses an input line of an interactive command. Throws a descriptive error if it is invalid. */
export function parseInputLine(words: readonly string[], addFlags: (command: Command) => Command): Command {
  const command = addFlags(new Command())
    .argument("[words...]")
    .exitOverride()
    .helpOption(false)
    .configureOutput({ outputError: () => {} });
  return command.parse(normalizeBooleanFlags(words, command.options), { from: "user" });
}
