/** Every kind of request reaches its handler under the same rules. */
import { describe, expect, test } from "vitest";
import { EMPTY } from "../../../src/base/bytes.ts";
import { StoreError } from "../../../src/base/errors.ts";
import { SYSTEM_USER } from "../../../src/protocol/identity.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import type { RaftHost } from "../../../src/raft-host/raft-host.ts";
import type { Authorizer } from "../../../src/server/auth/authorizer.ts";
import { Dispatcher } from "../../../src/server/services/dispatcher.ts";
import type { Call, Handlers, Responder } from "../../../src/server/services/handlers.ts";
import { SimulatedWorld } from "../../../src/testing/world.ts";
import { responseOf } from "../../support/client-rig.ts";

const { clock } = new SimulatedWorld({ seed: 1 });
const LIST: Request = { kind: "leaseList" };
const RESPONSE = responseOf({ kind: "leaseList", leases: [] });

/** Authentication is disabled. */
const OPEN = { admit: () => SYSTEM_USER, recheck: () => undefined } as unknown as Authorizer;

/** A dispatcher that records each call that reaches a handler. */
function dispatcherOf(): { readonly dispatcher: Dispatcher; readonly calls: Call[] } {
  const calls: Call[] = [];
  const handlers = {
    leaseList: async (_: Request, call: Call) => {
      calls.push(call);
      return RESPONSE;
    },
    put: () => {
      throw new StoreError("EMPTY_KEY");
    },
  };
  const raftHost = { machine: { users: { permissions: {} } } } as RaftHost;
  return {
    dispatcher: new Dispatcher(raftHost, OPEN, [], {} as Responder, clock, 7_000, handlers as unknown as Handlers),
    calls,
  };
}

describe("Dispatcher", () => {
  test("caps the consensus timeout at the member's limit, and gives the caller's work its full timeout", async () => {
    const { dispatcher, calls } = dispatcherOf();
    for (const timeoutMs of [1_000, 60_000])
      expect(await dispatcher.handle(LIST, { timeoutMs }, SYSTEM_USER)).toBe(RESPONSE);
    const now = clock.now();
    expect(calls).toMatchObject([
      { deadline: now + 1_000, callerDeadline: now + 1_000 },
      { deadline: now + 7_000, callerDeadline: now + 60_000 },
    ]);
  });

  test("a synchronous exception in a handler becomes a rejection", async () => {
    const response = dispatcherOf().dispatcher.handle(
      { kind: "put", key: EMPTY, value: EMPTY },
      { timeoutMs: 1 },
      SYSTEM_USER,
    );
    await expect(response).rejects.toMatchObject({ code: "EMPTY_KEY" });
  });

  test.each(["constructor", "toString", "__proto__", "", undefined])(
    "rejects the unknown request kind %j",
    async (kind) => {
      const { dispatcher } = dispatcherOf();
      const response = dispatcher.handle({ kind } as unknown as Request, { timeoutMs: 1 }, SYSTEM_USER);
      await expect(response).rejects.toMatchObject({ code: "INVALID_REQUEST", outcome: "rejected" });
    },
  );

  test("an already cancelled call reaches no handler", async () => {
    const { dispatcher, calls } = dispatcherOf();
    await expect(
      dispatcher.handle(LIST, { timeoutMs: 1, signal: AbortSignal.abort("gone") }, SYSTEM_USER),
    ).rejects.toBe("gone");
    expect(calls).toEqual([]);
  });
});
