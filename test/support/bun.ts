/** Runs the command line on Bun, which npm has as a package. */
import { spawn } from "node:child_process";
import { onTestFinished } from "vitest";
import { MAIN } from "./cli.ts";
import { binaryOf } from "./registry.ts";

/** The path of the binary. `undefined` if there is none for this machine, or npm's registry is unreachable. */
export function findBun(): Promise<string | undefined> {
  return binaryOf(
    `@oven/bun-${process.platform}-${process.arch === "arm64" ? "aarch64" : process.arch}`,
    "1.5.0",
    "bun",
  );
}

/** Starts `quorate server --json`, and waits until it says that it is ready. */
export async function serveOnBun(bun: string, args: readonly string[]): Promise<void> {
  const member = spawn(bun, [MAIN, "server", "--json", ...args], { stdio: ["ignore", "pipe", "pipe"] });
  let output = "";
  const ended = new Promise<void>((resolve) => member.once("close", () => resolve()));
  onTestFinished(async () => {
    member.kill("SIGKILL");
    await ended;
  });
  await new Promise<void>((resolve, reject) => {
    const take = (data: Buffer): void => {
      output += data.toString();
      if (output.includes('"ready"')) resolve();
    };
    member.stdout.on("data", take);
    member.stderr.on("data", take);
    void ended.then(() => reject(new Error(`the member ended: ${output}`)));
  });
}
