import * as fc from "fast-check";
import { expect, test } from "vitest";
import { decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import {
  countHolders,
  type Permits,
  permitsOf,
  queueValueOf,
  READERS,
  type Share,
  shareOf,
} from "../../../src/lock-queue/sharing.ts";

const shares = fc.oneof(
  fc.record<Share>({
    permits: fc.constantFrom<Permits>(undefined, 1, 2, 2, 3, READERS, READERS),
    weight: fc.constant(1),
  }),
  { weight: 2, arbitrary: fc.record<Share>({ permits: fc.constant(5), weight: fc.constantFrom(1, 1, 2, 3, 5) }) },
);
const queues = fc.array(shares);
const sumOf = (keys: readonly Share[]): number => keys.reduce((sum, { weight }) => sum + weight, 0);

test("a key holds if all older keys have its permits, and their weights and its own fit", async () => {
  await fc.assert(
    fc.property(queues, (queue) => {
      const holds = queue.map(({ permits }, i) => {
        const upToIt = queue.slice(0, i + 1);
        return sumOf(upToIt) <= (permits ?? 1) && upToIt.every((older) => older.permits === permits);
      });
      expect(queue.map((_, i) => i < countHolders(queue))).toEqual(holds);
    }),
  );
});

test("beside clients that know no weights, the permits are never exceeded", async () => {
  // How the first release reads a value. All other values are exclusive for it.
  const OLD_MARK = /^\[semaphore 5\] /;
  const keys = fc.array(fc.record({ weight: fc.constantFrom(1, 1, 2, 3, 5), isOld: fc.boolean() }));
  await fc.assert(
    fc.property(keys, (queue) => {
      const values = queue.map(({ weight, isOld }) => queueValueOf("7@web", 5, isOld ? 1 : weight));
      const holders = values.filter((_, i) =>
        queue[i]!.isOld
          ? i < 5 && values.slice(0, i).every((older) => OLD_MARK.test(decodeUtf8(older)))
          : i < countHolders(values.map(shareOf)),
      );
      expect(sumOf(holders.map(shareOf))).toBeLessThanOrEqual(5);
      // Nobody waits for a key behind it, so the queue moves.
      expect(holders[0]).toBe(values[0]);
    }),
  );
});

test("the marks never change", () => {
  const values = [1, 8].map((weight) => decodeUtf8(queueValueOf("7@web", 10, weight)));
  expect(values).toEqual(["[semaphore 10] 7@web", "[semaphore 10 weight 8] 7@web"]);
  const largest = { permits: Number.MAX_SAFE_INTEGER, weight: Number.MAX_SAFE_INTEGER - 1 };
  expect(shareOf(queueValueOf("", largest.permits, largest.weight))).toEqual(largest);
});

test("a holder stays a holder when another key leaves, or a new key arrives", async () => {
  await fc.assert(
    fc.property(queues, queues, fc.nat(), (queue, arrivals, n) => {
      const holders = (keys: typeof queue) => keys.slice(0, countHolders(keys));
      const gone = queue[n % queue.length];
      const later = holders([...queue.filter((key) => key !== gone), ...arrivals]);
      for (const key of holders(queue)) if (key !== gone) expect(later).toContain(key);
    }),
  );
});

test("a value has the permits that it was written with", async () => {
  const permits = fc.oneof(fc.constant(READERS), fc.integer({ min: 1, max: Number.MAX_SAFE_INTEGER }));
  await fc.assert(fc.property(permits, fc.string(), (n, holder) => permitsOf(queueValueOf(holder, n)) === n));
});

test.each([
  "",
  "4312@web-7",
  "read only",
  "[semaphore 0] a",
  "[semaphore] a",
  "[semaphore 3 weight 0] a",
  "[read weight 2] a",
  "a [read] b",
])("the value %j is exclusive", (value) => expect(permitsOf(encodeUtf8(value))).toBeUndefined());
