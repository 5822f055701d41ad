/** Tests the differential harness without an etcd: it must detect a store that responds wrongly, and report how. */

import { describe, expect, test } from "vitest";
import type { WatchRequest } from "../../../src/protocol/watch.ts";
import { budget } from "../../support/budget.ts";
import { testSeed } from "../../support/seed.ts";
import { bytes } from "../../support/state.ts";
import { type Comparison, compareStores } from "./compare.ts";
import { NORMALISERS } from "./normalisers.ts";
import { Quorate } from "./quorate.ts";
import type { CallRequest, PlainOpResult, Side, StepResponse, WatchFeed, WatchMessage } from "./response.ts";

const seed = testSeed();

/** An injected change to a request or a response. */
interface Defect {
  readonly request?: (request: CallRequest) => CallRequest;
  readonly answer?: (answer: StepResponse, request: CallRequest) => StepResponse;
  readonly watch?: (request: WatchRequest) => WatchRequest;
  readonly told?: (message: WatchMessage) => WatchMessage;
}

class Defective implements Side {
  readonly #side: Side;
  readonly #defect: Defect;

  constructor(side: Side, defect: Defect) {
    this.#side = side;
    this.#defect = defect;
  }

  async ask(request: CallRequest): Promise<StepResponse> {
    const { request: question, answer } = this.#defect;
    const answered = await this.#side.ask(question?.(request) ?? request);
    return answer?.(answered, request) ?? answered;
  }

  async watch(): Promise<WatchFeed> {
    const { watch, told } = this.#defect;
    const feed = await this.#side.watch();
    return {
      request: (request) => feed.request(watch?.(request) ?? request),
      next: async () => {
        const message = await feed.next();
        return told?.(message) ?? message;
      },
      close: () => feed.close(),
    };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#side[Symbol.asyncDispose]();
  }
}

const compareWith = (defect: Defect, operations: number, path?: string, from = seed): Promise<Comparison> =>
  compareStores({
    seed: from,
    path,
    operations,
    maxLength: 16,
    open: async () => ({
      etcd: await Quorate.start(),
      quorate: new Defective(await Quorate.start(), defect),
      normalisers: NORMALISERS.filter(({ appliesTo }) => appliesTo("99.0.0")),
    }),
  });

const results = (change: (result: PlainOpResult) => PlainOpResult): Defect => {
  const deep = (result: PlainOpResult): PlainOpResult =>
    change(
      result.kind === "txn"
        ? { ...result, results: result.results.map((each) => ({ ...each, result: deep(each.result) })) }
        : result,
    );
  return {
    answer: (answer) =>
      answer.kind === "granted" && isOp(answer.result) ? { ...answer, result: deep(answer.result) } : answer,
  };
};

const isOp = (result: { readonly kind: string }): result is PlainOpResult =>
  ["range", "put", "deleteRange", "txn"].includes(result.kind);
const events = (change: (events: WatchMessage["events"]) => WatchMessage["events"]): Defect => ({
  told: (message) => ({ ...message, events: change(message.events) }),
});

/**
 * Out of at most 16 operations. An operation may take two steps (a compaction, and a watch from there), and so does a
 * look (the sentinel write, and the comparison). Some seeds shrink to three operations with two of these, so 6 steps
 * were too few.
 */
const STEPS_MAX = 10;
const DEFECTS: readonly (readonly [name: string, defect: Defect])[] = [
  ["never says `more`", results((result) => (result.kind === "range" ? { ...result, more: false } : result))],
  [
    "has another error message",
    {
      answer: (answer) =>
        answer.kind === "refused" && answer.code === 11 ? { ...answer, message: "compacted" } : answer,
    },
  ],
  [
    "stamps what changed nothing with the next revision",
    {
      answer: (answer) =>
        answer.kind === "granted" && answer.result.kind === "deleteRange" && answer.result.deleted === 0
          ? { ...answer, revision: answer.revision + 1 }
          : answer,
    },
  ],
  [
    "takes `less` for `equal` in a compare of leases",
    {
      request: (request) =>
        request.kind === "txn"
          ? {
              ...request,
              compare: request.compare.map((compare) =>
                compare.target === "lease" && compare.result === "less" ? { ...compare, result: "equal" } : compare,
              ),
            }
          : request,
    },
  ],
  [
    "deletes too much",
    {
      request: (request) =>
        request.kind === "deleteRange" && request.rangeEnd?.length === 2
          ? { ...request, rangeEnd: bytes("\xff\xff\xff") }
          : request,
    },
  ],
  [
    "lets a lease keep a key that was put without it",
    {
      answer: (answer) => {
        if (answer.kind !== "granted" || answer.result.kind !== "leaseTimeToLive") return answer;
        return { ...answer, result: { ...answer.result, keys: [...answer.result.keys, "c"] } };
      },
    },
  ],
  [
    "grants a lease for less than it says",
    {
      request: (request) => (request.kind === "leaseGrant" ? { ...request, ttl: request.ttl - 10 } : request),
      answer: (answer) =>
        answer.kind === "granted" && answer.result.kind === "leaseGrant"
          ? { ...answer, result: { ...answer.result, ttl: answer.result.ttl + 10 } }
          : answer,
    },
  ],
  ["never returns the previous value", events((told) => told.map((event) => ({ ...event, prevKv: undefined })))],
  ["reports a revision's events in another order", events((told) => told.toReversed())],
  [
    "does not heed a filter",
    { watch: (request) => (request.kind === "create" ? { ...request, noPut: false } : request) },
  ],
  [
    "begins a watch one revision late",
    events((told) =>
      told.filter(({ kv }, _i, [first, ...rest]) => {
        return kv.modRevision !== first!.kv.modRevision || rest.every((each) => each.kv.modRevision === kv.modRevision);
      }),
    ),
  ],
  [
    "does not respond to a progress request",
    { watch: (request) => (request.kind === "progress" ? { kind: "cancel", watchId: 99 } : request) },
  ],
  [
    "reports another compact revision",
    { told: (message) => ({ ...message, compactRevision: Math.sign(message.compactRevision) }) },
  ],
];

describe("the harness detects a faulty store", () => {
  test.each(budget(DEFECTS.slice(1, 3), DEFECTS))(
    `that %s, in at most ${STEPS_MAX} steps (seed ${seed})`,
    async (_name, defect) => {
      const text = await failureOf(compareWith(defect, 5_000));
      expect(text.match(/^\d+\. /gm)!.length).toBeLessThanOrEqual(STEPS_MAX);
      expect(text).toMatch(/^ {3}etcd: {4}\{.+\n {3}quorate: \{/m);

      const [, again, path] = /^Again: npm run test:etcd -- --seed (-?\d+) --path ([\d:]+)$/m.exec(text)!;
      const replayed = failureOf(compareWith(defect, 5_000, path, Number(again)));
      expect(await replayed).toContain(text.slice(0, text.indexOf("Again:")));
    },
  );

  test("that does not respond, and reports the request", async () => {
    const silent: Defect = {
      answer: (answer, { kind }) => {
        if (kind === "compact") throw new Error("the store is gone");
        return answer;
      },
    };
    const text = await failureOf(compareWith(silent, 5_000));
    expect(text).toContain('{"kind":"compact"');
    expect(text).toContain("no response: Error: the store is gone");
  });

  test(`and accepts a correct one (seed ${seed})`, async () => {
    const { operations, responses: answers } = await compareWith({}, 1_000);
    expect(operations).toBeGreaterThanOrEqual(1_000);
    expect([...answers.keys()]).toEqual(
      expect.arrayContaining(["put", "range", "txn", "compact", "leaseGrant", "watch create", "look, events"]),
    );
  });
});

async function failureOf(promise: Promise<unknown>): Promise<string> {
  return promise.then(
    () => {
      throw new Error("no difference was found");
    },
    (error: Error) => error.message,
  );
}
