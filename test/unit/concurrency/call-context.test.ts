import { describe, expect, test } from "vitest";
import { type ErrorCode, type Outcome, StoreError } from "../../../src/base/errors.ts";
import { ClientCallContext } from "../../../src/concurrency/call-context.ts";
import { failure, member } from "../../support/lock-member.ts";

describe("an idempotent step", () => {
  test.each<[ErrorCode, Outcome]>([
    ["LEADER_CHANGED", "unknown"],
    ["TOO_MANY_REQUESTS", "rejected"],
    // A laptop that slept: the connection was lost in mid-call, and the client session expired meanwhile.
    ["CLIENT_SESSION_EXPIRED", "unknown"],
    // A leader's value of 100 KB, whose first response was lost.
    ["RESULT_EVICTED", "applied"],
  ])("is retried after %s (%s)", async (code, outcome) => {
    const { client } = await member();
    using context = new ClientCallContext(client, {});
    let attempts = 0;
    const done = await context.retry(async () => {
      attempts += 1;
      if (attempts === 1) throw new StoreError(code, { outcome });
      return "done";
    });
    expect([done, attempts]).toEqual(["done", 2]);
  });

  test("is not retried after a permanent error, whose outcome covers all attempts", async () => {
    const { client } = await member();
    using context = new ClientCallContext(client, {});
    let attempts = 0;
    const error = await failure(
      context.retry(async () => {
        attempts += 1;
        throw attempts === 1 ? new StoreError("TIMEOUT", { outcome: "unknown" }) : new StoreError("NO_SPACE");
      }),
    );
    expect(error).toMatchObject({ code: "NO_SPACE", outcome: "unknown" });
    expect(attempts).toBe(2);
  });
});
