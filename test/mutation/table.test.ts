/**
 * Each mutant still matches the sources, and its test exists.
 *
 * @module-tag short
 */
import { readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { expect, test } from "vitest";
import { caseOf } from "../model-check/cases.ts";
import { applyMutant, readSources } from "../support/mutate.ts";
import { MUTANTS } from "./table.ts";

const sources = readSources(process.cwd());

/**
 * The parts of a probe's name that its test file lacks. vitest knows the exact titles, but would have to load hundreds of
 * slow files for them. A file may import its tests from its own folder.
 */
function missingParts(file: string, name: string): readonly string[] {
  const own = readFileSync(file, "utf8");
  const imported = [...own.matchAll(/ from "(\.\/.+)";/g)].map(([, path]) => join(dirname(file), path!));
  const isIn = (text: string, part: string): boolean => new RegExp(part).test(text);
  return name
    .split(".*")
    .filter((part) => !isIn(own, part) && !imported.some((path) => isIn(readFileSync(path, "utf8"), part)));
}

test.each(MUTANTS)("$id applies, and its test exists: $what", (mutant) => {
  expect(applyMutant(mutant, sources).size).toBeGreaterThan(0);
  const { probe } = mutant;
  if (probe.kind === "small") for (const name of probe.cases) caseOf(name);
  if (probe.kind === "rule") {
    const advice = `${probe.file} lacks this text. If the title is composed, join its parts with ".*"`;
    expect(missingParts(probe.file, probe.name), advice).toEqual([]);
  }
});

test("the mutants have unique ids", () => {
  expect(new Set(MUTANTS.map(({ id }) => id)).size).toBe(MUTANTS.length);
});

test("a mutant that no longer matches the source is an error", () => {
  const [row] = MUTANTS;
  const edit = { ...row!.edits[0]!, find: "this stands nowhere" };
  expect(() => applyMutant({ ...row!, edits: [edit] }, sources)).toThrow("stands 0 times");
});

test("a test that no longer exists is an error", () => {
  expect(missingParts("test/unit/autopilot/decide.test.ts", "scenarios.*an old title")).toEqual(["an old title"]);
  expect(() => caseOf("an old case")).toThrow();
});
