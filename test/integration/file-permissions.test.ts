/** A member's files contain every key and value, so other OS users must have no access to them. */
import { chmodSync, chownSync, lstatSync, mkdirSync, readdirSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { saveStoppedSnapshot } from "../../src/embed/stopped-snapshot.ts";
import { Node, restoreSnapshot, saveSnapshot } from "../../src/index.ts";
import { exposedPaths, temporaryDir } from "../support/directory.ts";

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

it.skipIf(process.getuid?.() !== 0)(
  "root opens the directory of another user, who can still use it (needs root)",
  async () => {
    const dir = temporaryDir();
    chownSync(dir, 65_534, 65_534);
    await (await Node.open({ dir })).close();
    const owners = readdirSync(dir, { recursive: true }).map((name) => statSync(join(dir, String(name))).uid);
    expect([...new Set(owners)]).toEqual([65_534]);
  },
);

it.skipIf(process.getuid?.() !== 0)(
  "root saves no snapshot of another user's member on a volume that belongs to root (needs root)",
  async () => {
    const dir = temporaryDir();
    await (await Node.open({ dir })).close();
    const paths = () => readdirSync(dir, { recursive: true }).map((name) => join(dir, String(name)));
    for (const path of paths()) chownSync(path, 65_534, 65_534);
    await expect(saveStoppedSnapshot(dir, join(temporaryDir(), "backup.snap"))).rejects.toThrow("sudo -u '#65534'");
    expect(paths().filter((path) => statSync(path).uid === 0)).toEqual([]);
  },
);
