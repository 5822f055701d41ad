/** Whatever frames a client sends, an HTTP/2 connection's time, memory and output are linear in the bytes received. */
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { concatBytes, encodeUtf8 } from "../../../src/base/bytes.ts";
import { Http2Connection } from "../../../src/transport/http2/connection.ts";
import { FLAG, frameOf, header, PREFACE, SETTING, settingsFrame, TYPE } from "../../../src/transport/http2/frames.ts";
import { MemoryBudget } from "../../../src/transport/memory-budget.ts";
import { testSeed } from "../../support/seed.ts";

const OPEN_STREAMS = 4_000;
/** A request of 12 bytes opens a stream, and may refer to headers of 4 KiB. */
const MEMORY_PER_BYTE = 600;
const OUTPUT_PER_BYTE = 16;
/** A byte may take this many times as long as a byte of plain requests. */
const TIME_FACTOR = 25;

function frame(type: number, flags: number, id: number, payload: readonly number[]): Uint8Array {
  const bytes = new Uint8Array(9 + payload.length);
  header(bytes, 0, payload.length, type, flags, id);
  bytes.set(payload, 9);
  return bytes;
}

/** POST http / */
const REQUEST = [0x83, 0x86, 0x84];
/** Adds a field with a name of 3,967 bytes to the table, at index 62. */
const LONG_NAME = [0x40, 0x7f, 0x80, 0x1e, ...new Array<number>(3_967).fill(0x61), 0];
const times = <T>(count: number, make: (i: number) => T): T[] => Array.from({ length: count }, (_, i) => make(i));

/** Each builds a frame from a generated number, an open stream, and the id for a new stream. */
const FRAMES = {
  request: (_, __, id) => frame(TYPE.headers, FLAG.endHeaders, id, REQUEST),
  wholeRequest: (_, __, id) => frame(TYPE.headers, FLAG.endHeaders | FLAG.endStream, id, REQUEST),
  indexedField: (_, __, id) => frame(TYPE.headers, FLAG.endHeaders, id, [...REQUEST, 0xbe]),
  indexedNames: (n, _, id) =>
    frame(TYPE.headers, FLAG.endHeaders, id, [...REQUEST, ...times(n, () => [15, 47, 0]).flat()]),
  windowSettings: (n) => settingsFrame(times(n, (i) => [SETTING.windowBytes, i % 2] as const)),
  streamWindow: (n, open) => frameOf(TYPE.window, 0, open, n),
  connectionWindow: (n) => frameOf(TYPE.window, 0, 0, n),
  data: (n, open) =>
    frame(
      TYPE.data,
      0,
      open,
      times(n % 20, () => 1),
    ),
  reset: (_, open) => frameOf(TYPE.reset, 0, open, 8),
  ping: () => frameOf(TYPE.ping, 0, 0, 0, 0),
  priority: (_, open) => frame(TYPE.priority, 0, open, [0, 0, 0, 0, 1]),
  unknown: (n, open) => frame(10 + (n % 200), n, open, []),
} satisfies Record<string, (n: number, open: number, id: number) => Uint8Array>;
type Run = { readonly kind: keyof typeof FRAMES; readonly n: number; readonly count: number };

const cpuUs = (): number => {
  const { user, system } = process.cpuUsage();
  return user + system;
};

/** Sends the frames to a connection whose open streams wait for their windows. Returns the time for each byte. */
function microsecondsPerByte(runs: readonly Run[]): number {
  const budget = new MemoryBudget();
  const connection = new Http2Connection({
    remote: "",
    account: budget.open(() => {}),
    onRequest: (exchange) => exchange.write(new Uint8Array(16)),
    onOutput() {},
  });
  const first = frame(TYPE.headers, FLAG.endHeaders, 1, [...REQUEST, ...LONG_NAME]);
  const opened = times(OPEN_STREAMS, (i) => FRAMES.request(0, 0, 2 * i + 3));
  connection.receive(concatBytes([encodeUtf8(PREFACE), settingsFrame([[SETTING.windowBytes, 0]]), first, ...opened]));
  connection.output(Infinity);
  let id = 2 * OPEN_STREAMS + 3;
  const frames = runs.flatMap(({ kind, n, count }) =>
    times(count, () => FRAMES[kind](n, id % (2 * OPEN_STREAMS), (id += 2))),
  );
  const [heldBefore, begunAt] = [budget.bytes, cpuUs()];
  let [received, sent] = [0, 0];
  for (const bytes of frames) {
    connection.receive(bytes);
    received += bytes.length;
    for (const chunk of connection.output(1 << 20)) sent += chunk.length;
    if (budget.bytes - heldBefore > MEMORY_PER_BYTE * received) expect.fail(`${budget.bytes} bytes are held`);
  }
  const time = cpuUs() - begunAt;
  // Responses that were already queued may be sent too.
  expect(sent).toBeLessThan(OUTPUT_PER_BYTE * received + 32 * OPEN_STREAMS);
  connection.fail(0, "");
  connection.output(0);
  expect(budget.bytes).toBe(0);
  // Opening the streams counts as input too, and short inputs would measure only noise.
  return time / (received + 20_000);
}

test("time, memory and output are linear in the bytes received", async () => {
  const plain: Run[] = [{ kind: "request", n: 0, count: 5_000 }];
  const limit = TIME_FACTOR * Math.max(microsecondsPerByte(plain), microsecondsPerByte(plain));
  const kinds = Object.keys(FRAMES) as Run["kind"][];
  const run = fc.record({
    kind: fc.constantFrom(...kinds),
    n: fc.integer({ min: 1, max: 500 }),
    count: fc.integer({ min: 1, max: 90 }),
  });
  await fc.assert(
    fc.property(fc.array(run, { minLength: 1, maxLength: 6 }), (runs) => {
      // The lower of two measurements counts, because the garbage collector may run during one.
      return microsecondsPerByte(runs) <= limit || microsecondsPerByte(runs) <= limit;
    }),
    { seed: testSeed(), numRuns: 40, examples: kinds.map((kind) => [[{ kind, n: 500, count: 90 }]]) },
  );
});
