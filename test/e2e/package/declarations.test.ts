/** The type declarations of the build. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, it } from "vitest";
import { built } from "../../support/build.ts";

describe("the package's type declarations", () => {
  const types = join(built(), "types");
  const files = readdirSync(types, { recursive: true, encoding: "utf8" }).filter((name) => name.endsWith(".d.ts"));
  const declared = files.map((name) => readFileSync(join(types, name), "utf8"));

  it("have no internal members", () => {
    expect(files.filter((_, i) => declared[i]!.includes("@internal"))).toEqual([]);
    expect(declared.join("")).not.toMatch(/\bisReleased\b/);
  });

  it.each([
    ["client/keys.d.ts", "put"],
    ["client/connection.d.ts", "endpoints"],
    ["server/options.d.ts", "listenClientUrl"],
  ])("keeps the doc comments of inherited members for editors: %s", (file, member) => {
    expect(readFileSync(join(types, file), "utf8")).toMatch(new RegExp(`\\*/\\s+(readonly )?${member}\\b`));
  });
});
