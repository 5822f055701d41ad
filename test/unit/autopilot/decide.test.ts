/** Runs the scenarios in `testdata/`. `scenario.ts` describes their format. */
import { readdirSync, readFileSync } from "node:fs";
import { describe, expect, test } from "vitest";
import { decisionText, parseScenarios } from "./scenario.ts";

const TESTDATA = new URL("testdata/", import.meta.url);

describe.for(readdirSync(TESTDATA))("scenarios of %s:", (file) => {
  for (const { title, input, expected } of parseScenarios(readFileSync(new URL(file, TESTDATA), "utf8"))) {
    test(title, () => {
      expect(decisionText(input)).toBe(expected);
    });
  }
});

test.for(["voters a", "voter a: silnet=5s", "voter a: silent=5", "policy: voter=3"])("%s is a typo", (line) => {
  expect(() => decisionText([line])).toThrow("cannot parse");
});
