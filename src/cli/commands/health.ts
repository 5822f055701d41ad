/** `quorate doctor` and `quorate top`: health checks of a cluster, and live stats of its members. */
import type { QuorateCommand } from "../command.ts";
import { wholeNumber } from "../flags.ts";

export function registerDoctor(program: QuorateCommand): void {
  program
    .subcommand("doctor", "run health checks and suggest fixes (exit code 1 on issues)")
    .examples("$ quorate doctor", "$ quorate doctor -w json")
    .run(async (globals) => (await import("../health.ts")).runDoctor(globals));
}

export function registerTop(program: QuorateCommand): void {
  program
    .subcommand("top", "show live member metrics and health issues; q quits")
    .option("-n, --count <times>", "print the table this many times, then exit", wholeNumber(1))
    .examples("$ quorate top", "$ quorate top -n 1")
    .run(async (globals, { count }: { readonly count?: number }) => {
      const { runTop } = await import("../health.ts");
      await runTop(globals, count ?? Infinity);
    });
}
