/** Lets benchmarks and fault injection start a build from before `quorate server` had etcd's flag names. */
import { execFileSync } from "node:child_process";

const OLDER_NAMES: ReadonlyMap<string, string> = new Map([
  ["--initial-cluster-token", "--token"],
  ["--listen-client-urls", "--listen-client-url"],
  ["--listen-peer-urls", "--listen-peer-url"],
  ["--election-timeout", "--election-timeout-ms"],
  ["--quota-backend-bytes", "--quota-bytes"],
]);

/** Returns a function that translates the arguments of `quorate server` for the build whose command line is `main`. */
export function flagsFor(main: string): (args: readonly string[]) => readonly string[] {
  const help = execFileSync(process.execPath, [main, "server", "--help"], { encoding: "utf8" });
  if (help.includes("--listen-client-urls")) return (args) => args;
  return (args) => args.map((arg) => OLDER_NAMES.get(arg) ?? arg);
}
