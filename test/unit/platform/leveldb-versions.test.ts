/**
 * quorate parses LevelDB's logs, manifests and tables itself, and no release of the library guarantees their formats. To update `level` or
 * `classic-level`, install the new version, run `npx vitest run leveldb node-disk conformance`, and only then change `CHECKED`.
 */
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { expect, test } from "vitest";

const CHECKED = { level: "10.0.0", "classic-level": "3.0.0" };

const require = createRequire(import.meta.url);

test("package.json pins the checked versions of LevelDB's packages", () => {
  const { dependencies } = JSON.parse(readFileSync("package.json", "utf8")) as { dependencies: object };
  expect(dependencies).toMatchObject(CHECKED);
});

test("the tests of the file formats run on the checked versions", () => {
  const fromLevel = createRequire(require.resolve("level"));
  const versionOf = (name: string): string => (fromLevel(`${name}/package.json`) as { version: string }).version;
  expect({ level: versionOf("level"), "classic-level": versionOf("classic-level") }).toEqual(CHECKED);
});
