/** A member's files contain every key and value, so other OS users must have no access to them. */
import { chmodSync, lstatSync, mkdirSync, readdirSync, writeFileSync } from "node:fs";
import { join, relative } from "node:path";
import { expect, it } from "vitest";
import { Node, restoreSnapshot, saveSnapshot } from "../../src/index.ts";
import { startCluster } from "../support/cli.ts";
import { temporaryDir } from "../support/directory.ts";

/** Everything at and below `path` that another user could read, list or change. */
function exposedPaths(path: string, from: string = path): string[] {
  const { mode } = lstatSync(path);
  const own = (mode & 0o077) === 0 ? [] : [`${relative(from, path) || "."} ${(mode & 0o777).toString(8)}`];
  const isDirectory = (mode & 0o040000) !== 0;
  return own.concat(isDirectory ? readdirSync(path).flatMap((name) => exposedPaths(join(path, name), from)) : []);
}

it("a member's directory is private while it runs and afterwards", async () => {
  const dir = join(temporaryDir(), "deep", "data");
  const node = await Node.open({ dir });
  await node.client().put("a", "1");
  expect(exposedPaths(join(dir, ".."))).toEqual([]);
  await node.close();
  expect(exposedPaths(join(dir, ".."))).toEqual([]);
});

it("an existing directory's contents are made private when the member opens it", async () => {
  const dir = join(temporaryDir(), "data");
  await (await Node.open({ dir })).close();
  for (const name of readdirSync(dir, { recursive: true, encoding: "utf8" })) {
    const path = join(dir, name);
    chmodSync(path, lstatSync(path).isDirectory() ? 0o755 : 0o644);
  }
  await (await Node.open({ dir })).close();
  expect(exposedPaths(dir)).toEqual([]);
});

it("a shared top-level directory causes a warning and keeps its mode", async () => {
  const dir = join(temporaryDir(), "data");
  mkdirSync(dir);
  chmodSync(dir, 0o755);
  const warnings: string[] = [];
  const ignore = (): void => {};
  const log = {
    debug: ignore,
    info: ignore,
    warn: (_: object, text: string) => void warnings.push(text),
    error: ignore,
  };
  await (await Node.open({ dir, log })).close();
  expect(exposedPaths(dir)).toEqual([". 755"]);
  expect(warnings).toEqual([expect.stringContaining("chmod 700")]);
});

it("a snapshot and the directory restored from it are private", async () => {
  const dir = temporaryDir();
  const file = join(dir, "backup.snap");
  writeFileSync(`${file}.part`, "left over", { mode: 0o644 });
  await using node = await Node.open({});
  await node.client().put("a", "x".repeat(1_000_000));
  await saveSnapshot(node.client(), file);
  await restoreSnapshot({ file, dir: join(dir, "restored") });
  expect(exposedPaths(dir)).toEqual([]);
});

it("all files of `quorate cluster` are private, including those created later", async () => {
  const dir = join(temporaryDir(), "data");
  const { launcher, endpoints } = await startCluster(dir, "--nodes", "1", "--flush-interval-ms", "100");
  const { connect } = await import("../../src/index.ts");
  await using client = await connect({ endpoints: [endpoints] });
  // Enough for LevelDB to begin new files.
  for (let i = 0; i < 24; i++) await client.put(`k${i}`, "x".repeat(1_000_000));
  expect(exposedPaths(dir)).toEqual([]);
  launcher.kill("SIGTERM");
  await launcher.ended;
  expect(exposedPaths(dir)).toEqual([]);
});
