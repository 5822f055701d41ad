/**
 * quorate parses LevelDB's logs, manifests and tables itself, and no release of the library guarantees their formats. It also relies on how
 * they use snapshots (docs/internals/design/storage.md#leveldb-snapshots). To update one of these packages, install the
 * new version, run `npx vitest run leveldb node-disk conformance`, and only then change `CHECKED`.
 */
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { expect, test } from "vitest";

const CHECKED = { level: "10.0.0", "classic-level": "3.0.0", "abstract-level": "3.1.1" };

const require = createRequire(import.meta.url);

test("package.json pins the checked versions of LevelDB's packages", () => {
  const { dependencies } = JSON.parse(readFileSync("package.json", "utf8")) as { dependencies: object };
  expect(dependencies).toMatchObject(CHECKED);
});

test("the tests of the file formats run on the checked versions", () => {
  const fromLevel = createRequire(require.resolve("level"));
  const fromBinding = createRequire(fromLevel.resolve("classic-level"));
  expect({
    level: require("level/package.json").version,
    "classic-level": fromLevel("classic-level/package.json").version,
    "abstract-level": fromBinding("abstract-level/package.json").version,
  }).toEqual(CHECKED);
});
