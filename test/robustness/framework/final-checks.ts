/** Checks after the faults have ended. */

import { prng } from "../../../src/base/prng.ts";
import type { Client } from "../../../src/client/client.ts";
import type { Clock } from "../../../src/platform/clock.ts";
import { checkLostWrites } from "../../../src/testing/checkers/lost-writes.ts";
import { OK, violation } from "../../../src/testing/checkers/verdict.ts";
import type { History } from "../../../src/testing/history.ts";
import type { RunRecord } from "./checkers/run-record.ts";
import { checkWatches } from "./checkers/watches.ts";
import type { Collector } from "./collector.ts";
import { eventually, type Verdicts } from "./loads.ts";
import { type Call, KvWorkload } from "./workloads/kv.ts";
import type { TurnWorkload } from "./workloads/turns.ts";
import type { WatchWorkload } from "./workloads/watches.ts";

const ATTEMPTS = 3;

/** Writes once more, and reads all keys. Both must succeed, and the keys must show every acknowledged write. */
export async function checkStore(
  client: Client,
  clock: Clock,
  history: History<RunRecord>,
  turns: readonly TurnWorkload[],
): Promise<Verdicts> {
  // Write a short value, which fits even if the quota is nearly used up.
  const kv = new KvWorkload({ clock, random: prng(0), history, calls: [], valueBytes: 0 });
  const call: Call = (request, options) => client.request(request, options);
  // Try several times, because a fault may have broken the client's connection.
  for (let attempt = 0; attempt < ATTEMPTS; attempt++) {
    const put = { kind: "put", key: "tombstone", value: `end${attempt}` } as const;
    if ((await kv.perform(call, 0, put)) === undefined) continue;
    const all = await kv.perform(call, 0, { kind: "get", key: "\0", end: "\0" });
    if (all?.kind !== "get") continue;
    const { revision, kvs } = all;
    const operations = history.operations();
    const final = new Map(kvs.map(({ key, value }) => [key, value]));
    return Object.assign(
      {
        "no acknowledged write is lost": checkLostWrites(operations, { revision, kvs }),
        "serves after the faults": OK,
      },
      ...turns.map(({ check }) => check(operations, final)),
    );
  }
  return { "serves after the faults": violation(`neither a write nor a read succeeded in ${ATTEMPTS} attempts`) };
}

/** The watches must report all collected changes within `limitMs`. */
export async function checkWatchers(
  clock: Clock,
  watches: WatchWorkload,
  collector: Collector,
  { compactedTo, limitMs }: { readonly compactedTo: number; readonly limitMs: number },
): Promise<Verdicts> {
  watches.hurry();
  const missing = await collector.stop();
  if (missing !== undefined) return { "watches catch up": violation(`nobody could read revision ${missing}`) };
  const { happened } = collector;
  await eventually(clock, () => watches.behind(happened).length === 0, limitMs);
  const behind = watches.behind(happened);
  await watches.stop();
  return {
    "watches keep running": watches.failures.length === 0 ? OK : violation(watches.failures.join("; ")),
    "watches catch up": behind.length === 0 ? OK : violation(`still behind after ${limitMs} ms: ${behind.join(", ")}`),
    ...checkWatches(watches.records(), happened, { compactedTo }),
  };
}
