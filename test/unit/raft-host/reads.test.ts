/** Pending linearizable reads: their number is bounded, and each one completes. */
import { expect, test } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import { logIndex } from "../../../src/base/ids.ts";
import { Reads } from "../../../src/raft-host/reads.ts";
import { firstRef, refAfter } from "../../../src/raft-host/request-ids.ts";

const MOST = 100_000;

test("the maximum number of reads survives rejections and retries, one more is rejected, and all complete", async () => {
  const reads = new Reads(1);
  let completed = 0;
  const waits = Array.from({ length: MOST }, () => reads.wait(1_000).then(() => completed++));
  await expect(reads.wait(1_000)).rejects.toMatchObject({ code: "TOO_MANY_REQUESTS", outcome: "rejected" });
  reads.dropped(reads.begin(0)!, 0);
  reads.leaderChanged();
  const ref = reads.begin(10)!;
  reads.expire(600); // The request is retried after a while. All reads are still pending.
  const again = reads.begin(600)!;
  expect(again).not.toBe(ref);
  reads.confirmed(again, logIndex(7), logIndex(3));
  expect(reads.count).toBe(MOST);
  reads.applied(logIndex(7));
  await Promise.all(waits);
  expect([completed, reads.count]).toEqual([MOST, 0]);
});

test("stopping fails all pending reads", async () => {
  const reads = new Reads(1);
  const waits = Array.from({ length: MOST }, () => reads.wait(1_000).catch((error: unknown) => error));
  reads.failAll(new StoreError("STOPPED"));
  const errors = await Promise.all(waits);
  expect(errors.every((answer) => StoreError.is(answer, "STOPPED"))).toBe(true);
  expect(reads.count).toBe(0);
});

test("no two incarnations use the same refs, since a response to an earlier one's read may be stale", () => {
  const refs = [1, 2].map((incarnation) => {
    const reads = new Reads(incarnation);
    reads.wait(1_000).catch(() => {});
    return reads.begin(0);
  });
  expect(refs[0]).not.toBe(refs[1]);
});

test("an incarnation that has used up its refs does not go on with those of the next", () => {
  const last = firstRef(2) - 1;
  expect([firstRef(1), last - 1, last].map(refAfter)).toEqual([firstRef(1) + 1, last, firstRef(1)]);
});
