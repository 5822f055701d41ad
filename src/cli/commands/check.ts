/** `quorate check`: a performance test of a running cluster. */
import { Option } from "commander";
import { LOADS, type Load } from "../check-perf/profiles.ts";
import type { QuorateCommand } from "../command.ts";
import { fail, SilentExit } from "../exit.ts";
import { parseDuration } from "../flags.ts";

interface PerfOptions {
  readonly load: string;
  readonly prefix: string;
  readonly autoCompact?: boolean;
  readonly autoDefrag?: boolean;
  readonly duration: number;
}

export function registerCheck(program: QuorateCommand): void {
  const check = program
    .subcommand("check", "check the performance of a cluster")
    .examples("$ quorate check perf --load m");

  check
    .subcommand("perf", "run a write load for a minute, and check throughput and latency")
    .option("--load <load>", "s (small), m (medium), l (large) or xl (xLarge)", "s")
    .option(
      "--prefix <prefix>",
      "prefix of the test keys; it must be unused, and its keys are deleted afterwards",
      "/etcdctl-check-perf/",
    )
    .option("--auto-compact", "compact afterwards")
    .option("--auto-defrag", "accepted and ignored: there is nothing to defragment")
    .addOption(new Option("--duration <duration>", "how long to write").argParser(parseDuration).default(60_000, "1m"))
    .examples("$ quorate check perf --load s --prefix /check/", "$ quorate check perf --duration 10s")
    .run(async (globals, options: PerfOptions) => {
      const load: Load | undefined = Object.hasOwn(LOADS, options.load) ? LOADS[options.load] : undefined;
      if (load === undefined) fail("badFeature", `unknown load option ${options.load}`);
      if (options.prefix === "")
        fail("badArguments", "--prefix must not be empty: all keys with the prefix are deleted afterwards");
      if (options.autoDefrag === true) {
        process.stderr.write(
          "--auto-defrag: quorate reclaims space automatically, so there is nothing to defragment\n",
        );
      }
      const { checkPerf } = await import("../check-perf/load.ts");
      const passed = await checkPerf(globals, {
        load,
        prefix: options.prefix,
        durationMs: options.duration,
        compact: options.autoCompact === true,
      });
      if (!passed) throw new SilentExit(1);
    });
}
