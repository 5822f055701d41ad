/** The fence of a lock in a transaction of another namespace: it works, or the commit throws. */
import { describe, expect, test } from "vitest";
import type { ClientView } from "../../../src/client/namespace.ts";
import { op } from "../../../src/client/txn.ts";
import { Election } from "../../../src/concurrency/locks/election.ts";
import { acquireLock } from "../../../src/concurrency/locks/lock.ts";
import { Mutex } from "../../../src/concurrency/locks/mutex.ts";
import { acquireReadLock } from "../../../src/concurrency/locks/shared-lock.ts";
import { Session } from "../../../src/concurrency/session.ts";
import type { Compare } from "../../../src/protocol/requests.ts";
import { member } from "../../support/lock-member.ts";

const FENCES: Record<string, (view: ClientView) => Promise<readonly Compare[]>> = {
  "a lock": async (view) => [(await acquireLock(view, "locks/a")).isOwner()],
  "a read lock": async (view) => [(await acquireReadLock(view, "locks/a")).isOwner()],
  "several names": async (view) => (await acquireLock(view, ["locks/a", "locks/b"])).isOwner(),
  "a Mutex": async (view) => {
    const mutex = new Mutex(await Session.open(view), "locks/a");
    await mutex.lock();
    return [mutex.isOwner()];
  },
  "an Election": async (view) => {
    const election = new Election(await Session.open(view), "locks/a");
    await election.campaign("me");
    return [election.isLeader()];
  },
};

describe.each(Object.entries(FENCES))("the fence of %s", (_, acquire) => {
  test("works in each namespace that contains its key", async () => {
    const { client } = await member();
    const fence = await acquire(client.namespace("app/"));
    const nested = op.txn(fence.map((condition) => ({ ...condition })));
    const expectEverywhere = async (succeeded: boolean): Promise<void> => {
      for (const view of [client, client.namespace("app/"), client.namespace("app/").namespace("locks/")]) {
        const response = await view.txn().if(fence).then(nested).else(nested).commit();
        expect(response).toMatchObject({ succeeded, results: [{ succeeded }] });
      }
    };
    await expectEverywhere(true);
    await client.delete("app/locks/a/", { prefix: true });
    await expectEverywhere(false);
  });

  test("is rejected in any other namespace", async () => {
    const { client } = await member();
    const fence = await acquire(client);
    const txn = client.namespace("ada/").txn();
    const [put, nested] = [op.put("cursor", "1"), op.txn([], [op.txn(fence)])];
    for (const each of [txn.if(fence).then(put), txn.then(put, nested), txn.then(put).else(nested)]) {
      expect(await each.commit().catch((error: unknown) => error)).toMatchObject({
        code: "INVALID_REQUEST",
        message: expect.stringMatching(/"locks\/a\/\w+" is outside the namespace "ada\/"/),
      });
    }
    expect(await client.getText("ada/cursor")).toBeUndefined();
  });
});
