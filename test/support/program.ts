/** Runs a program of this folder in a process of its own, killed when the test ends whatever happened. */
import { type ChildProcess, spawn } from "node:child_process";
import { fileURLToPath } from "node:url";
import { onTestFinished } from "vitest";

interface ProgramEnd {
  readonly code: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

export interface Program {
  readonly child: ChildProcess;
  readonly ended: Promise<ProgramEnd>;
}

/** `name` is a file of this folder. `setUp`: what a shell does before it turns into the program, whose command line is `"$@"`. */
export function run(
  name: string,
  args: readonly string[] = [],
  { setUp = ":" }: { readonly setUp?: string } = {},
): Program {
  const file = fileURLToPath(new URL(name, import.meta.url));
  const command = [process.execPath, file, ...args];
  const child = spawn("sh", ["-c", `${setUp} && exec "$@"`, "sh", ...command], { stdio: ["ignore", "pipe", "pipe"] });
  let stdout = "";
  let stderr = "";
  child.stdout.on("data", (data: Buffer) => {
    stdout += data.toString();
  });
  child.stderr.on("data", (data: Buffer) => {
    stderr += data.toString();
  });
  const ended = new Promise<ProgramEnd>((resolve) => {
    child.once("close", (code) => resolve({ code, stdout, stderr }));
  });
  onTestFinished(async () => {
    child.kill("SIGKILL");
    await ended;
  });
  return { child, ended };
}
