/**
 * No release reads the formats from before 0.1.0. `before-0.1.0/fc35eaa3.tgz` has what `record.ts` wrote in that commit.
 * Each way to open these files must name the error, and leave them as they are.
 */
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { mkdirSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { join, relative } from "node:path";
import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";
import { Node, type NodeOptions, restoreSnapshot, StoreError } from "../../../src/index.ts";
import { temporaryDir } from "../../support/directory.ts";
import { failure } from "../../support/failure.ts";
import { REPLICA, sealedOptions } from "./contents.ts";

const ARCHIVE = fileURLToPath(new URL("before-0.1.0/fc35eaa3.tgz", import.meta.url));

/** The hash of each file. A start may write to `lock/`, which has no data. */
function filesOf(dir: string): Record<string, string> {
  const paths = readdirSync(dir, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => relative(dir, join(entry.parentPath, entry.name)))
    .filter((path) => !/\block[/\\]/.test(path));
  const hashOf = (path: string) =>
    createHash("sha256")
      .update(readFileSync(join(dir, path)))
      .digest("hex");
  return Object.fromEntries(paths.map((path) => [path, hashOf(path)]));
}

/** With the autopilot, a start fails in the background. */
async function start(options: NodeOptions): Promise<void> {
  await using node = await Node.open(options);
  await node.ready();
}

async function recover(dir: string): Promise<void> {
  await using node = await Node.open(sealedOptions(dir, "empty"));
  // The replica's own start may fail first.
  await node.recover().catch(async (error: unknown) => {
    throw StoreError.is(error, "STOPPED") ? await node.closed : error;
  });
}

const restore = (dir: string, file: string) => restoreSnapshot({ file, dir: join(dir, "restored") });
const targetOf = (dir: string): string => sealedOptions(dir).backup.url;

const WAYS: Readonly<Record<string, (dir: string) => Promise<unknown>>> = {
  "a killed member's directory": (dir) => start({ dir: join(dir, "data") }),
  "a replica's directory": (dir) => start({ ...REPLICA, dir: join(dir, "replica") }),
  "a sealed directory with its target": (dir) => start(sealedOptions(dir)),
  "a sealed target and an empty directory": (dir) => start(sealedOptions(dir, "empty")),
  "a recovery from the target": recover,
  "a restore from the target": (dir) => restore(dir, targetOf(dir)),
  "a restore from a snapshot file": (dir) => restore(dir, join(dir, "backup.snap")),
};

function unpack(): string {
  const dir = temporaryDir();
  mkdirSync(dir, { recursive: true });
  execFileSync("tar", ["-xzf", ARCHIVE, "-C", dir]);
  return dir;
}

async function expectRejected(dir: string, way: (dir: string) => Promise<unknown>): Promise<void> {
  const before = filesOf(dir);
  expect(await failure(way(dir))).toMatchObject({ code: "FORMAT_TOO_OLD" });
  expect(filesOf(dir)).toEqual(before);
}

test.each(Object.entries(WAYS))("%s: FORMAT_TOO_OLD, and no file changes", (_, way) => expectRejected(unpack(), way));

test("the objects of a target without its markers: FORMAT_TOO_OLD, and no file changes", async () => {
  const dir = unpack();
  rmSync(join(targetOf(dir).replace("file:", ""), "generations"), { recursive: true });
  await expectRejected(dir, () => restore(dir, targetOf(dir)));
});
