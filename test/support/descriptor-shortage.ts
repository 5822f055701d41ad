/** Runs one scenario in which this process uses all its file descriptors, and prints the result. */
import { deepEqual } from "node:assert/strict";
import { closeSync, openSync } from "node:fs";
import { devNull } from "node:os";
import { setImmediate } from "node:timers/promises";
import { Node } from "../../src/index.ts";
import { isDescriptorShortage } from "../../src/platform/disk.ts";
import { silent } from "../../src/platform/log.ts";
import { NodeClock } from "../../src/platform/node/clock.ts";
import { NodeDisk } from "../../src/platform/node/disk.ts";
import { DescriptorRetry } from "../../src/storage/descriptor-retry.ts";
import { createState, StateBackend } from "../../src/storage/state-backend.ts";
import { ValueLog } from "../../src/storage/value-log.ts";
import { at, checksum, writeRevision } from "./storage.ts";

const [scenario, dir] = process.argv.slice(2) as [string, string];
const BUFFER_BYTES = 64 << 10;
const disk = new NodeDisk(dir, silent, BUFFER_BYTES);
const held: number[] = [];

async function useAll(): Promise<void> {
  // The descriptors of calls in flight would become free later.
  while (process.getActiveResourcesInfo().some((kind) => /^(FSReq|CloseReq)/.test(kind))) await setImmediate();
  try {
    for (;;) held.push(openSync(devNull, "r"));
  } catch {
    // The limit is reached.
  }
}

function release(count: number = Infinity): void {
  for (const descriptor of held.splice(0, count)) closeSync(descriptor);
}

const logOf = (onWait: () => void) => ({
  ...silent,
  warn: (_: object, text: string) => void (text.startsWith("no file descriptor") && onWait()),
});

let waits = 0;
/** The shortage ends as soon as somebody waits. */
const retry = new DescriptorRetry(
  new NodeClock(),
  logOf(() => {
    waits += 1;
    release();
  }),
);

async function outcomeOf(call: () => unknown): Promise<string> {
  try {
    await call();
    return "done";
  } catch (error) {
    return isDescriptorShortage(error) ? "shortage" : String(error);
  }
}

const openState = (): Promise<StateBackend> => StateBackend.open({ disk, stateNumber: 1, checksum, retry });
const put = (key: number, bytes: number) =>
  [{ kind: "put", key: Uint8Array.of(key), value: new Uint8Array(bytes) }] as const;

const SCENARIOS: Record<string, () => Promise<unknown>> = {
  async member() {
    const waiting = Promise.withResolvers<void>();
    const node = await Node.open({ dir, log: logOf(waiting.resolve) });
    await node.client().put("small", "1");
    await useAll();
    await node.client().put("large", "x".repeat(5_000));
    await Promise.race([waiting.promise, node.closed]);
    await node.client().put("small", "2");
    await node.close();
    release();
    const next = await Node.open({ dir, log: silent });
    const [small, large] = [await next.client().getText("small"), await next.client().getText("large")];
    await next.close();
    return { closed: String(await node.closed), small, large: large?.length };
  },

  async "next log"() {
    await createState(disk, "state-1", at(0, 0), [], checksum);
    const state = await openState();
    await state.scan(() => {});
    writeRevision(state, 1, new Uint8Array(2 * BUFFER_BYTES));
    await state.flush(at(1, 1));
    await useAll();
    for (let main = 2; main <= 1_000; main++) writeRevision(state, main, new Uint8Array(200));
    await state.flush(at(2, 1));
    await state.close();
    const reopened = await openState();
    await reopened.scan(() => {});
    return { waits, revisions: reopened.flushed.revisions };
  },

  /** With each further descriptor, the creation fails at a later step. */
  async segments() {
    const values = await ValueLog.open({ disk, checksum, segmentBytes: 1, retry }, []);
    const value = new Uint8Array(2_000);
    const pointers = [];
    for (let free = 0; free < 8; free++) {
      await useAll();
      release(free);
      await values.begin();
      pointers.push(values.put(value, checksum(value)));
      await values.write();
      release();
    }
    await disk.lock();
    await useAll();
    return { hasWaited: waits > 1, values: pointers.filter((pointer) => values.read(pointer)).length };
  },

  async "skipped table"() {
    const [first, second] = [Uint8Array.of(2, 1), Uint8Array.of(2, 2)];
    await createState(disk, "state-1", at(0, 0), [[first, first]], checksum);
    // Each opening turns the log into a table. After the last one, only the newest table is open.
    const earlier = await openState();
    await earlier.scan(() => {});
    // The large record fills one read, and the others with the metadata fill the next. So neither reaches the end.
    earlier.write(second, new Uint8Array(BUFFER_BYTES));
    for (let i = 0; i < 255; i++) earlier.write(Uint8Array.of(3, i), second);
    await earlier.flush(at(1, 1));
    await earlier.close();
    const state = await openState();
    await disk.lock();
    await useAll();
    return {
      read: await outcomeOf(() => state.snapshot().read(first)),
      stream: await outcomeOf(async () => {
        for await (const _ of state.snapshot().stream(1));
      }),
      scan: await outcomeOf(() => state.scan((key) => deepEqual(key, first))),
      verify: await outcomeOf(() => state.verifyTables()),
      single: [...state.read(first)!],
    };
  },

  async compaction() {
    const database = await disk.openDatabase("d", { create: true });
    await database.batch(put(1, 1), { sync: true });
    await useAll();
    const compact = await outcomeOf(() => database.compact(Uint8Array.of(0), Uint8Array.of(9)));
    return { compact, write: await outcomeOf(() => database.batch(put(2, 1), { sync: true })) };
  },

  async "background compaction"() {
    // LevelDB merges overlapping tables after many reads that had to search several of them.
    for (let i = 0; i < 3; i++) {
      const database = await disk.openDatabase("d", { create: i === 0 });
      await database.batch([...put(1, 1), ...put(3, 1)], { sync: true });
      await database.close();
    }
    const database = await disk.openDatabase("d", { create: false });
    database.getSync(Uint8Array.of(2));
    await useAll();
    for (;;) {
      database.getSync(Uint8Array.of(2));
      const outcome = await outcomeOf(() => database.batch(put(4, 1), { sync: true }));
      if (outcome !== "done") return outcome;
    }
  },
};

const result = await SCENARIOS[scenario]!();
release();
process.stdout.write(JSON.stringify(result));
