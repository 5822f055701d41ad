import { inspect } from "node:util";
import { describe, expect, test } from "vitest";
import { fail, InvariantError } from "../../../src/base/assert.ts";
import { ERRORS, type ErrorCode, forCaller, StoreError, stackOf } from "../../../src/base/errors.ts";
import { decodeError, encodeError } from "../../../src/protocol/codec.ts";

describe("StoreError", () => {
  test("takes message and status from the table, and defaults to the outcome rejected", () => {
    for (const code of Object.keys(ERRORS) as ErrorCode[]) {
      const error = new StoreError(code);
      expect(error).toBeInstanceOf(Error);
      expect([error.name, error.code, error.message, error.status, error.outcome, error.details, error.cause]).toEqual([
        ...["StoreError", code, ERRORS[code].message, ERRORS[code].status, "rejected"],
        ...[{}, undefined],
      ]);
    }
  });

  test("keeps the options it was constructed with", () => {
    const cause = new Error("below");
    const error = new StoreError("COMPACTED", {
      outcome: "unknown",
      details: { compactRevision: 7 },
      message: "another text",
      cause,
    });
    expect([error.outcome, error.details, error.message, error.cause]).toEqual([
      ...["unknown", { compactRevision: 7 }, "another text"],
      cause,
    ]);
  });

  test("an explanation follows the default message, and survives a copy and the wire", () => {
    const error = new StoreError("NO_LEADER", { explanation: "missing: n1" });
    for (const each of [error, forCaller(error), decodeError(encodeError(error))])
      expect(each).toMatchObject({ message: "etcdserver: no leader: missing: n1", explanation: "missing: n1" });
  });

  test.each([undefined, "etcdserver: no leader", "etcdserver: no leader yet", "etcdserver: not leader: n1"])(
    "NO_LEADER with the message %s has no explanation",
    (message) => expect(new StoreError("NO_LEADER", { message }).explanation).toBeUndefined(),
  );

  test("the explanation is not printed, serialized or compared as a property", () => {
    const error = new StoreError("NO_LEADER", { explanation: "missing: n1" });
    expect(Object.keys(error)).toEqual(["name", "code", "status", "outcome", "details"]);
    expect(inspect(error) + JSON.stringify(error)).not.toContain("explanation");
  });

  test("has no own `cause` without a cause, because Node.js would print it", () => {
    const { cause } = new StoreError("TIMEOUT");
    expect(Object.hasOwn(new StoreError("TIMEOUT", { cause }), "cause")).toBe(false);
  });

  test("`status` can be assigned, because Koa and http-errors do that to each error", () => {
    const error = Object.assign(new StoreError("TIMEOUT"), { status: 500 });
    expect(StoreError.is(error, "TIMEOUT")).toBe(true);
  });

  test("is() distinguishes it from other errors, and by code", () => {
    const error: unknown = new StoreError("TIMEOUT");
    expect(StoreError.is(error)).toBe(true);
    expect(StoreError.is(error, "TIMEOUT")).toBe(true);
    expect(StoreError.is(error, "NO_LEADER")).toBe(false);
    for (const other of [new Error("x"), { code: "TIMEOUT", name: "StoreError" }, undefined, "TIMEOUT"]) {
      expect(StoreError.is(other)).toBe(false);
    }
  });

  // On the wire an error is its position in the table. Moving a row changes what old peers decode.
  test("the error table is append-only", () => {
    expect(Object.keys(ERRORS).slice(0, 6)).toEqual([
      ...["EMPTY_KEY", "KEY_NOT_FOUND", "VALUE_PROVIDED", "LEASE_PROVIDED", "TOO_MANY_OPS", "DUPLICATE_KEY"],
    ]);
    expect(Object.keys(ERRORS).indexOf("DISK_FULL")).toBe(50);
    for (const { message } of Object.values(ERRORS)) {
      expect(message).toMatch(/^(etcdserver: |quorate: |mutex: |election: |"leader" field must be provided$)/);
    }
  });
});

describe("invariants", () => {
  test("a violation names its rule", () => {
    expect(() => fail("V2", "no")).toThrow(InvariantError);
    try {
      fail("V2", "no");
    } catch (error) {
      expect(error).toMatchObject({ name: "InvariantError", rule: "V2", message: "V2: no" });
    }
  });
});

describe("deferred", () => {
  test("exposes the promise with resolve and reject", async () => {
    const kept = Promise.withResolvers<number>();
    kept.resolve(5);
    kept.reject(new Error("too late"));
    expect(await kept.promise).toBe(5);
    const broken = Promise.withResolvers<number>();
    broken.reject(new Error("no"));
    await expect(broken.promise).rejects.toThrow("no");
  });
});

test("stackOf has each cause once, and only a few of them, and never throws", () => {
  const messagesOf = (error: unknown): string[] =>
    stackOf(error)
      .replace(/\n +at .*/g, "")
      .split("\nCaused by: ");
  const cyclic = new Error("a");
  cyclic.cause = new AggregateError([cyclic, "c", { no: "error" }], "b");
  expect(messagesOf(cyclic)).toEqual(["Error: a", "AggregateError: b", "c"]);
  expect(messagesOf(new AggregateError(Array.from({ length: 100 }, () => new Error("a"))))).toHaveLength(8);
  expect(stackOf(Object.assign(new Error("down"), { stack: "poll@app.js:1" }))).toBe("down\npoll@app.js:1");
  expect(stackOf(Object.defineProperty(new Error("a"), "cause", { get: () => expect.fail("no cause") }))).toBe("a");
});
