/** The name and the data directory of `quorate server`, and the checks that keep it from starting empty by mistake. */
import { existsSync } from "node:fs";
import { hostname } from "node:os";
import { join, resolve } from "node:path";
import type { Command } from "commander";
import { checkBuildOutput } from "../../platform/node/build-output.ts";
import { checkNewDir } from "../../platform/node/unexpanded-path.ts";
import { nodeWorld } from "../../platform/node/world.ts";
import { probeDataDir } from "../../storage/data-dir.ts";
import { variableOf } from "../environment.ts";
import { fail } from "../exit.ts";
import { type ResolvedCluster, RUN_CONFIG, readClusterConfig, resolveCluster } from "./config.ts";
import { settingsOf } from "./settings.ts";

interface PlaceOptions {
  readonly name?: string;
  readonly dir?: string;
  readonly defaultDir?: string;
  readonly config?: string;
  readonly autopilot?: boolean;
}

export function nameOf({ name, autopilot }: PlaceOptions): string {
  return name ?? (autopilot === true ? hostname() : "default");
}

/** The cluster as its file has it, or the default one. */
function clusterOf(options: PlaceOptions): ResolvedCluster {
  const { config } = options;
  return resolveCluster(settingsOf({ ...options }), config === undefined ? undefined : readClusterConfig(config));
}

function dirOf(options: PlaceOptions): string {
  const { dir, defaultDir, config } = options;
  if (dir !== undefined) return resolve(dir);
  const name = nameOf(options);
  if (defaultDir !== undefined && !isDirInFile(config, name)) return resolve(defaultDir);
  const members = config === undefined ? [] : clusterOf(options).members;
  return members.find((member) => member.name === name)?.dir ?? resolve("quorate-data", name);
}

function isDirInFile(config: string | undefined, name: string): boolean {
  const file = config === undefined ? undefined : readClusterConfig(config);
  return (file?.members.find((member) => member.name === name)?.dir ?? file?.dir) !== undefined;
}

export async function hasData(dir: string): Promise<boolean> {
  return (await probeDataDir(nodeWorld({ dir }).disk)) === "present";
}

/**
 * The absolute data directory. A member may have run without the variables that images and service files bring along, or
 * with a release that ignored them. So they must not lead it away from its data.
 */
export async function dataDirOf(command: Command): Promise<string> {
  requireOneDirVariable(command);
  const options = command.opts<PlaceOptions>();
  const dir = dirOf(options);
  const variable = variableOf(command, "dir");
  checkNewDir(variable ?? "the data directory", options.dir ?? dir);
  checkBuildOutput(variable ?? "the data directory", dir);
  if (options.defaultDir !== undefined) {
    const isByFlag = options.dir !== undefined && variable === undefined;
    if (isByFlag || (await hasData(dir)) || !(await hasData(options.defaultDir))) return dir;
    return failAtOtherDir([variable ?? variableOf(command, "config") ?? "--config"], dir, options.defaultDir);
  }
  const brought = ["dir", "name", "config", "autopilot"].filter((name) => isBrought(command, name));
  const defaultDir = dirOf({ ...options, ...Object.fromEntries(brought.map((name) => [name, undefined])) });
  if (dir === defaultDir || !(await hasData(defaultDir))) return dir;
  return failAtOtherDir(
    brought.map((name) => variableOf(command, name)!),
    dir,
    defaultDir,
  );
}

/** The same check for `quorate cluster`, which reads none of etcd's variables. */
export function checkClusterDir(command: Command): void {
  requireOneDirVariable(command);
  if (!isBrought(command, "dir")) return;
  const { dir = "" } = command.opts<PlaceOptions>();
  const defaultDir = clusterOf(command.opts()).dir;
  if (resolve(dir) !== defaultDir && existsSync(join(defaultDir, RUN_CONFIG)))
    failAtOtherDir(["QUORATE_DATA_DIR"], resolve(dir), defaultDir);
}

/** Whether the option comes from one of etcd's variables, or from ours with etcd's name for the directory. */
function isBrought(command: Command, attribute: string): boolean {
  const variable = variableOf(command, attribute) ?? "";
  return variable.startsWith("ETCD_") || (variable === "QUORATE_DATA_DIR" && process.env.QUORATE_DIR === undefined);
}

/** Neither name of the data directory's variable may lose silently. */
function requireOneDirVariable(command: Command): void {
  const { QUORATE_DIR: short, QUORATE_DATA_DIR: long } = process.env;
  if (variableOf(command, "dir") === undefined || short === undefined || long === undefined || short === long) return;
  fail("badArguments", "QUORATE_DIR and QUORATE_DATA_DIR name different directories: unset the one without the data");
}

function failAtOtherDir(variables: readonly string[], dir: string, defaultDir: string): never {
  const cause = `with ${variables.join(" and ")}, the data directory is ${dir}, but ${defaultDir} has data`;
  return fail("badArguments", `${cause}. Move that data, or choose one of the two with --data-dir`);
}
