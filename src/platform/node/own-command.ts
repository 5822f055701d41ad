/**
 * How users invoke `quorate` on this host. A command that npm has installed for one project is not on the PATH, so they
 * have to run `npx quorate` in the project's directory, or `node quorate` in a clone.
 */
import { existsSync } from "node:fs";
import { delimiter, dirname, join, resolve } from "node:path";
import { posixWord } from "../../base/shell-word.ts";
import { isWindows } from "./windows.ts";

export interface OwnCommand {
  /** What to type instead of `quorate`. */
  readonly word: string;
  /** The directory in which this works. `undefined`: any directory. */
  readonly directory?: string;
}

let cached: OwnCommand | undefined;

export function ownCommand(): OwnCommand {
  if (cached !== undefined) return cached;
  const directory = projectDir();
  if (directory === undefined) cached = { word: "quorate" };
  else if (isClone(directory)) cached = { word: "node quorate", directory };
  // Yarn Plug'n'Play has no `node_modules`, so `npx` does not work.
  else cached = { word: process.versions.pnp === undefined ? "npx quorate" : "yarn quorate", directory };
  return cached;
}

/** Rewrites `command`, which begins with `quorate`, so that it runs from any directory. */
export function runnableAnywhere(command: string): string {
  const { word, directory } = ownCommand();
  if (directory === undefined) return command;
  const typed = command.replace(/^quorate\b/, word);
  if (!isWindows) return `cd ${quoted(directory)} && ${typed}`;
  // Windows PowerShell has no `&&`, and `cd` in cmd.exe stays on its drive. So the command itself names the directory.
  return typed
    .replace(/^node quorate\b/, () => `node ${quoted(join(directory, "quorate"))}`)
    .replace(/^(npx|yarn)\b/, (tool) => `${tool} ${tool === "yarn" ? "--cwd" : "--prefix"} ${quoted(directory)}`);
}

/** Quotes a word for a shell. On Windows, only double quotes work in cmd.exe, PowerShell and Git Bash alike. */
export function quoted(path: string): string {
  if (isWindows) return /^[\w./:-]+$/.test(path) ? path : `"${path}"`;
  return posixWord(path);
}

function projectDir(): string | undefined {
  const { npm_command: isNpm, PATH = "" } = process.env;
  // npm has started this process, so `npx` finds the command from here too.
  if (isNpm !== undefined) return process.cwd();
  const name = isWindows ? "quorate.cmd" : "quorate";
  const directories = PATH.split(delimiter).filter((dir) => !dir.includes("node_modules"));
  if (directories.some((dir) => exists(join(dir, name)))) return undefined;
  // The entry script is a file of the project, or of a package in its `node_modules`.
  let [dir] = resolve(process.argv[1] ?? "").split(/[\\/]node_modules[\\/]/) as [string];
  while (!isClone(dir) && !exists(join(dir, "node_modules/.bin/quorate"))) {
    if (dirname(dir) === dir) return undefined;
    dir = dirname(dir);
  }
  return dir;
}

/** Whether this is a clone of quorate. */
function isClone(dir: string): boolean {
  return exists(join(dir, "src/cli/main.ts"));
}

/** False also if the application may not look there (`node --permission`). */
function exists(path: string): boolean {
  try {
    return existsSync(path);
  } catch {
    return false;
  }
}
