/** Some applications add methods to `Object.prototype`. No network input may crash such an application. */
import { expect, test } from "vitest";
import { run } from "../support/program.ts";

test("a member serves every protocol in an application that added a method to Object.prototype", async () => {
  const { code, stdout, stderr } = await run("added-methods.ts").ended;
  expect({ code, stderr }).toEqual({ code: 0, stderr: "" });
  expect(JSON.parse(stdout)).toEqual({
    quorate: "quorate",
    etcd: "etcd",
    "/health": 200,
    "/version": 200,
    "/metrics": 200,
    "/readyz": 200,
    // A probe that does not exist, though every object has a property of that name.
    "/readyz/constructor": 404,
    gateway: 200,
    "after a collection": 200,
  });
});
