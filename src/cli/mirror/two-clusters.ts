/** Shared code of `diff` and `mirror`: their flags, a client for each cluster, and a progress bar. */
import { Option } from "commander";
import { encodeUtf8 } from "../../base/bytes.ts";
import type { Client } from "../../client/client.ts";
import type { QuorateCommand } from "../command.ts";
import { withClient } from "../connection.ts";
import { commaList } from "../flags.ts";
import { type Globals, userOf } from "../globals.ts";
import { ProgressBar } from "../output/progress.ts";
import type { PairsOptions } from "./diff.ts";

export interface TwoClusters {
  readonly from: readonly string[];
  readonly to: readonly string[];
  readonly prefix?: string;
  readonly toUser?: string;
}

export function addClusterFlags(command: QuorateCommand): QuorateCommand {
  return command
    .requiredOption("--from <list>", "endpoints of the first cluster", commaList)
    .requiredOption("--to <list>", "endpoints of the second cluster", commaList)
    .option("--prefix <prefix>", "only keys with this prefix")
    .addOption(
      new Option("--to-user <name[:password]>", "user for --to, if --user is only for --from").env("QUORATE_TO_USER"),
    );
}

export async function withClusters<T>(
  globals: Globals,
  { from, to, prefix = "", toUser }: TwoClusters,
  use: (from: Client, to: Client, options: PairsOptions, bar: ProgressBar) => Promise<T>,
): Promise<T> {
  const others = toUser === undefined ? globals : { ...globals, user: userOf({ user: toUser }), token: undefined };
  const bar = new ProgressBar(String);
  const onProgress = (keys: number, estimatedTotal: number): void => bar.show(keys, estimatedTotal);
  const both = withClient(
    globals,
    (first, call) =>
      withClient(others, (second) => use(first, second, { prefix: encodeUtf8(prefix), call, onProgress }, bar), to),
    from,
  );
  return both.finally(() => bar.end());
}
