/** File I/O for paths that the user gives. If a read or write fails, the command exits with the I/O exit code. */
import { mkdirSync, renameSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import { readText } from "../platform/node/files.ts";
import { fail } from "./exit.ts";

function io<T>(what: string, work: () => T): T {
  try {
    return work();
  } catch (error) {
    return fail("io", `cannot ${what}: ${(error as Error).message.split(",")[0]}`);
  }
}

/** `what` describes the file in the error message. */
export function readFile(file: string, what: string = file): string {
  return io(`read ${what}`, () => readText(file));
}

/** Replaces the file atomically, because a running member may read it at any moment. */
export function replaceFile(file: string, text: string, mode: number): void {
  io(`write ${file}`, () => {
    mkdirSync(dirname(file), { recursive: true, mode: 0o700 });
    writeFileSync(`${file}.new`, text, { mode });
    renameSync(`${file}.new`, file);
  });
}
