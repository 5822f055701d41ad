/** A slow disk for a running process. It needs `strace`, and the permission to attach it. */
import { createInterface } from "node:readline";
import { type Scratch, stop } from "../support/scratch.ts";

/** Delays each fsync of the process, until the result is disposed of. */
export async function delayFsyncs(scratch: Scratch, pid: number, ms: number): Promise<AsyncDisposable> {
  const calls = "fsync,fdatasync";
  const args = ["-f", "-p", `${pid}`, "-o", "/dev/null", "-e", calls, "-e", `inject=${calls}:delay_enter=${ms}ms`];
  const strace = scratch.run("strace", args, { stdio: ["ignore", "ignore", "pipe"] });
  const lines: string[] = [];
  for await (const line of createInterface(strace.stderr!)) {
    if (line.includes("attached")) return { [Symbol.asyncDispose]: () => stop(strace) };
    lines.push(line);
  }
  throw new Error(`strace has not attached: ${lines.join(" ")}`);
}
