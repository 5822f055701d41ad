import { expect, test } from "vitest";
import { parametersOf } from "../../../src/server/etcd/http.ts";

test("a probe decodes the escapes of ASCII characters", () => {
  expect(parametersOf("exclude=non%5Flearner&exclude=NO%53PACE").getAll("exclude")).toEqual(["non_learner", "NOSPACE"]);
});

test("a probe keeps all other escapes", () => {
  expect(parametersOf("name=caf%C3%A9").get("name")).toBe("caf%C3%A9");
});
