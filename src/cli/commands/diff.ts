/** `quorate diff`: compares the keys of two clusters. */

import type { QuorateCommand } from "../command.ts";
import { EXIT, SilentExit } from "../exit.ts";
import { parseDuration } from "../flags.ts";
import { addClusterFlags, type TwoClusters, withClusters } from "../mirror/two-clusters.ts";

interface DiffOptions extends TwoClusters {
  readonly settle?: number;
  readonly json?: boolean;
}

const SETTLE_MS = 5_000;
const MARKS = { missing: "-", extra: "+", value: "~", lease: "!" } as const;

export function registerDiff(program: QuorateCommand): void {
  const command = program.subcommand(
    "diff",
    "compare the keys, values and leases of two clusters; either may be a real etcd",
  );
  addClusterFlags(command)
    .option(
      "--settle <duration>",
      "report only differences that last this long, to allow for a mirror's lag (5s)",
      parseDuration,
    )
    .option("--json", "print JSON, with keys in base64")
    .addHelpText(
      "after",
      `
Prints each key that differs, and exits with code 1 if there is one:
  - only --from has it           ~ the values differ
  + only --to has it             ! it has a lease in only one cluster`,
    )
    .examples("$ quorate diff --from 127.0.0.1:7400 --to 10.0.0.1:2379")
    .run(async (globals, options: DiffOptions) => {
      const { compareClusters, MAX_LISTED } = await import("../mirror/diff.ts");
      const compared = await withClusters(globals, options, (from, to, pairs) =>
        compareClusters(from, to, { ...pairs, settleMs: options.settle ?? SETTLE_MS }),
      );
      const { from, to, counts, found } = compared;
      const different = Object.values(counts).reduce((sum, count) => sum + count, 0);
      if (options.json === true) {
        const listed = found.map(({ key, difference }) => ({ key: key.toBase64(), difference }));
        process.stdout.write(`${JSON.stringify({ from, to, different, ...counts, found: listed })}\n`);
      } else {
        for (const { key, difference } of found) {
          process.stdout.write(Buffer.concat([Buffer.from(`${MARKS[difference]} `), key, Buffer.from("\n")]));
        }
        if (different > found.length) process.stdout.write(`... only the first ${MAX_LISTED} are listed\n`);
        const { missing, extra, value, lease } = counts;
        process.stdout.write(
          `--from: ${from.keys} keys, ${from.leased} with leases; --to: ${to.keys} keys, ${to.leased} with leases\n` +
            `${different === 0 ? "no difference" : `${different} different: ${missing} missing, ${extra} extra, ${value} with different values, ${lease} with a lease in only one cluster`}\n`,
        );
      }
      if (different > 0) throw new SilentExit(EXIT.error);
    });
}
