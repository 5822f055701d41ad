/** The election and config checkers detect injected violations. */
import { describe, expect, test } from "vitest";
import { violations } from "../../support/verdicts.ts";
import { type ConfigObservation, type ConfigRecord, type ConfigWrite, checkConfig } from "./checkers/config.ts";
import { checkObservations, type Observation } from "./checkers/observations.ts";

describe("observers of an election", () => {
  const seen = (create: number, mod: number, value: string): Observation => ({ key: `k${create}`, create, mod, value });
  const values = new Set(["a", "a2", "b"]);
  const check = (...observed: readonly Observation[]) => checkObservations({ one: [], two: observed }, values);

  test("leaders in order, also if a candidate wrote its value early: ok", () => {
    expect(check(seen(2, 2, "a"), seen(2, 9, "a2"), seen(5, 5, "b"))).toEqual({ verdict: "ok" });
  });
  test.each<[string, readonly Observation[], string]>([
    ["an older leader after a newer one", [seen(5, 5, "b"), seen(2, 9, "a2")], "two saw k2"],
    ["older words after newer ones", [seen(2, 9, "a2"), seen(2, 2, "a")], "two saw k2"],
    ["the same words twice", [seen(2, 2, "a"), seen(2, 2, "a")], "two saw k2"],
    ["words of nobody", [seen(2, 2, "c")], "two saw c, which nobody proclaimed"],
  ])("%s: violation", (_name, observed, message) => {
    expect(check(...observed)).toMatchObject({ verdict: "violation", message: expect.stringContaining(message) });
  });
});

describe("configs", () => {
  const writes: readonly ConfigWrite[] = [
    { revision: 2, text: "ok 1" },
    { revision: 3, text: "bad 2" },
    { revision: 5, text: undefined },
    { revision: undefined, text: "ok 6" },
    { revision: 7, text: "ok 7" },
  ];
  const value = (revision: number, text: string): ConfigObservation => ({ kind: "value", revision, text });
  const invalid = (revision: number): ConfigObservation => ({ kind: "invalid", revision });
  const absent = (revision: number): ConfigObservation => ({ kind: "absent", revision });
  const check = (seen: readonly ConfigObservation[], more: Partial<ConfigRecord & { endsInvalid: boolean }> = {}) =>
    violations(
      checkConfig([{ name: "w", seen, current: "current" in more ? more.current : "ok 7" }], writes, {
        isValid: (text) => text.startsWith("ok"),
        newest: "ok 7",
        endsInvalid: more.endsInvalid ?? false,
      }),
    );

  test.each<[string, readonly ConfigObservation[]]>([
    ["all of it", [absent(1), value(2, "ok 1"), invalid(3), absent(5), value(6, "ok 6"), value(7, "ok 7")]],
    ["the newest alone", [value(7, "ok 7")]],
  ])("%s: ok", (_name, seen) => {
    expect(check(seen)).toEqual({});
  });

  test.each<[string, readonly ConfigObservation[], string, string]>([
    [
      "an invalid value reported as valid",
      [value(3, "bad 2"), value(7, "ok 7")],
      "configs report what was written",
      "not valid",
    ],
    [
      "another value than was written",
      [value(2, "ok 9"), value(7, "ok 7")],
      "configs report what was written",
      "where ok 1",
    ],
    [
      "a value that nobody wrote",
      [value(4, "ok 9"), value(7, "ok 7")],
      "configs report what was written",
      "reported ok 9",
    ],
    [
      "a valid value reported as invalid",
      [invalid(2), value(7, "ok 7")],
      "configs report what was written",
      "ok 1 of revision 2 as invalid",
    ],
    [
      "a step back",
      [value(7, "ok 7"), value(2, "ok 1"), value(7, "ok 7")],
      "configs are monotonic",
      "revision 2 after revision 7",
    ],
    [
      "one that missed the newest value",
      [value(2, "ok 1"), invalid(3)],
      "configs converge to the newest",
      "reported invalid last",
    ],
  ])("%s: violation", (_name, seen, guarantee, message) => {
    const found = check(seen);
    expect(Object.keys(found)).toEqual([guarantee]);
    expect(found[guarantee]).toContain(message);
  });

  test("a watcher that stays behind, or misses a final invalid value: violation", () => {
    expect(check([value(7, "ok 7")], { current: "ok 6" })).toHaveProperty(["configs converge to the newest"]);
    expect(check([value(7, "ok 7")], { endsInvalid: true })).toHaveProperty(["configs converge to the newest"]);
    expect(check([], { current: undefined })).toHaveProperty(["configs converge to the newest"]);
  });
});
