/** When a member cannot use its disk, the error says what to do first. */
import { spawnSync } from "node:child_process";
import { cpSync, existsSync, readFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { Node } from "../../src/index.ts";
import { MAIN, temporaryDir } from "../support/cli.ts";
import { ROOT, withPackages } from "../support/packages.ts";

/** Runs a command in a mount namespace in which `dir` is read-only. */
const readOnly = (dir: string, ...command: readonly string[]): readonly string[] => [
  ...["-rm", "sh", "-c", 'mount --bind "$0" "$0" && mount -o remount,ro,bind "$0" && exec "$@"', dir],
  ...command,
];

const canMount = spawnSync("unshare", [...readOnly(tmpdir(), "true")]).status === 0;

test.skipIf(!canMount)(
  "the error for a read-only directory advises copying it before saving a snapshot (needs unshare)",
  async () => {
    const root = temporaryDir();
    const dir = join(root, "data");
    const node = await Node.open({ dir });
    await node.client().put("a", "1");
    await node.close();
    const file = join(root, "rescue.snap");
    const save = [process.execPath, MAIN, "snapshot", "save", file, "--data-dir"];
    const refused = spawnSync("unshare", [...readOnly(dir, ...save, dir)], { encoding: "utf8" });
    expect(refused.stderr).toMatch(/read-only.*Copy the directory to another disk, and use the copy/);
    expect(refused.status).toBe(6);
    const copy = join(root, "copy");
    expect(spawnSync("unshare", [...readOnly(dir, "cp", "-a", dir, copy)]).status).toBe(0);
    expect(spawnSync(save[0]!, [...save.slice(1), copy], { encoding: "utf8" })).toMatchObject({ status: 0 });
    expect(existsSync(file)).toBe(true);
  },
);

test("an application deployed without LevelDB gets the name of the missing package, and nothing is created", () => {
  const root = temporaryDir();
  const { dependencies } = JSON.parse(readFileSync(join(ROOT, "package.json"), "utf8")) as { dependencies: object };
  withPackages(root, ...Object.keys(dependencies).filter((name) => name !== "level"));
  for (const part of ["package.json", "dist"]) {
    cpSync(join(ROOT, part), join(root, "node_modules/quorate", part), { recursive: true });
  }
  const program = `import { Node } from "./node_modules/quorate/dist/index.mjs";
    const inMemory = await Node.open();
    await inMemory.close();
    await Node.open({ dir: "data" }).catch((error) => console.log(error.code, error.message));`;
  const { stdout, stderr } = spawnSync(process.execPath, ["--input-type=module", "-e", program], {
    cwd: root,
    encoding: "utf8",
  });
  expect(stdout, stderr).toMatch(/^BAD_CONFIG quorate: .*needs the package "level"/);
  expect(existsSync(join(root, "data"))).toBe(false);
});
