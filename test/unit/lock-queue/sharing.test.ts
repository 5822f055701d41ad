import fc from "fast-check";
import { expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { countHolders, type Permits, permitsOf, queueValueOf, READERS } from "../../../src/lock-queue/sharing.ts";

const queues = fc.array(fc.record({ permits: fc.constantFrom<Permits>(undefined, 1, 2, 2, 3, READERS, READERS) }));

test("a key holds if fewer keys than its permits are older, and all of them have its permits", () => {
  fc.assert(
    fc.property(queues, (queue) => {
      const holds = queue.map(
        ({ permits }, i) => i < (permits ?? 1) && queue.slice(0, i).every((older) => older.permits === permits),
      );
      expect(queue.map((_, i) => i < countHolders(queue.map(({ permits }) => permits)))).toEqual(holds);
    }),
  );
});

test("a holder stays a holder when another key leaves, or a new key arrives", () => {
  fc.assert(
    fc.property(queues, queues, fc.nat(), (queue, arrivals, n) => {
      const holders = (keys: typeof queue) => keys.slice(0, countHolders(keys.map(({ permits }) => permits)));
      const gone = queue[n % queue.length];
      const later = holders([...queue.filter((key) => key !== gone), ...arrivals]);
      for (const key of holders(queue)) if (key !== gone) expect(later).toContain(key);
    }),
  );
});

test("a value has the permits that it was written with", () => {
  const permits = fc.oneof(fc.constant(READERS), fc.integer({ min: 1, max: Number.MAX_SAFE_INTEGER }));
  fc.assert(fc.property(permits, fc.string(), (n, holder) => permitsOf(queueValueOf(holder, n)) === n));
});

test.each(["", "4312@web-7", "read only", "[semaphore 0] a", "[semaphore] a", "a [read] b"])(
  "the value %j is exclusive",
  (value) => expect(permitsOf(encodeUtf8(value))).toBeUndefined(),
);
