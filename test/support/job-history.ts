/** The rules that each revision of a queue and of a rate limit must keep. The queue is "q", and the limit is "rate". */
import { expect } from "vitest";
import type { Client, StoredKeyValue } from "../../src/index.ts";

const INDEXES = ["ready", "delayed", "ready-high", "delayed-high", "ready-low", "delayed-low", "running"];
const END = "history-end";

interface Change {
  readonly isPut: boolean;
  readonly kv: StoredKeyValue;
}

interface JobState {
  readonly attempts: number;
  readonly losses: number;
}

/** The changes of each revision, up to now. */
export async function historyOf(operator: Client, startRevision: number): Promise<Change[][]> {
  const revisions = new Map<number, Change[]>();
  await operator.put(END, "", { timeoutMs: 60_000 });
  for await (const { events } of operator.watch("", { prefix: true, startRevision })) {
    for (const { type, kv } of events)
      revisions.set(kv.modRevision, [...(revisions.get(kv.modRevision) ?? []), { isPut: type === "put", kv }]);
    if (events.some(({ kv }) => kv.keyText() === END)) break;
  }
  return [...revisions.values()];
}

/** In a full store, a claim can stay although its run has ended. */
export function checkQueueHistory(history: readonly Change[][], wasFull: boolean): void {
  const keys = new Map<string, StoredKeyValue>();
  const lastStates = new Map<string, JobState>();
  const below = (prefix: string) => [...keys].filter(([key]) => key.startsWith(prefix));
  for (const changes of history.map((all) => all.filter(({ kv }) => kv.keyText().startsWith("q/")))) {
    for (const { isPut, kv } of changes) {
      if (isPut) keys.set(kv.keyText(), kv);
      else keys.delete(kv.keyText());
    }
    for (const { isPut, kv } of changes) {
      const [, folder = "", ...rest] = kv.keyText().split("/");
      if (folder === "workers") continue;
      const id = rest.at(-1)!;
      const require = (holds: boolean, rule: string): void => {
        if (!holds) expect.fail(`${rule}: ${kv.keyText()} at revision ${kv.modRevision}`);
      };
      const indexKeys = INDEXES.flatMap((index) => below(`q/${index}/`)).filter(([key]) => key.endsWith(`/${id}`));
      require(indexKeys.length === Number(keys.has(`q/data/${id}`)), "a job has its data, and one index key");
      if (!isPut || !INDEXES.includes(folder)) continue;
      const [state, last] = [kv.json<JobState>(), lastStates.get(id)];
      lastStates.set(id, state);
      require(state.losses < 5, "five losses fail a job");
      require(state.attempts <= (last?.attempts ?? 0) || state.losses === 0, "only losses in a row count");
      if (folder !== "running") continue;
      require(keys.has(`q/workers/${rest[0]}`), "only a registered worker claims");
      const suspects = below(`q/running/${rest[0]}/`).filter(([, claim]) => claim.json<JobState>().losses >= 2);
      require(wasFull || suspects.length <= 1, "a worker runs one job with two losses at a time");
    }
  }
}

/** Each job has one index key, and a group has one head for as long as it has numbered jobs. */
export function checkGroupHistory(history: readonly Change[][]): void {
  const keys = new Map<string, StoredKeyValue>();
  const below = (...folders: string[]) => [...keys].filter(([key]) => folders.includes(key.split("/")[1]!));
  const names = (folder: string) => below(folder).map(([key]) => key.slice(`q/${folder}/`.length));
  const fields = (...folders: string[]) => below(...folders).map(([, kv]) => kv.json<{ id: string; group?: string }>());
  for (const changes of history.map((all) => all.filter(({ kv }) => kv.keyText().startsWith("q/")))) {
    for (const { isPut, kv } of changes) {
      if (isPut) keys.set(kv.keyText(), kv);
      else keys.delete(kv.keyText());
    }
    const requireSame = (a: readonly unknown[], b: readonly unknown[], rule: string): void => {
      if (`${a.toSorted()}` !== `${b.toSorted()}`) expect.fail(`${rule}, at revision ${changes[0]!.kv.modRevision}`);
    };
    const held = fields("inbox", "held").map(({ id }) => id);
    const indexed = below(...INDEXES).map(([key]) => key.split("/").at(-1));
    requireSame(names("data"), [...held, ...indexed], "a job has its data, and one index key");
    const heads = fields(...INDEXES).flatMap(({ group }) => group ?? []);
    requireSame(heads, names("heads"), "a group has one head");
    requireSame(heads, names("tails"), "only a group with a head has a tail");
    requireSame([...new Set([...heads, ...fields("held").map(({ group }) => group)])], heads, "no group is stuck");
  }
}

/** Returns how much all windows have used. */
export function checkRateHistory(
  history: readonly Change[][],
  { limit, windowMs }: { limit: number; windowMs: number },
): number {
  let [last, total] = [{ used: 0, until: -Infinity }, 0];
  for (const { kv } of history.flat().filter(({ isPut, kv }) => isPut && kv.keyText() === "rate")) {
    const window = kv.json<typeof last>();
    const isNew = window.until !== last.until;
    if (isNew) expect(window.until - last.until, "windows overlap").toBeGreaterThanOrEqual(windowMs);
    else expect(window.used, "a denial writes nothing").toBeGreaterThan(last.used);
    expect(window.used).toBeLessThanOrEqual(limit);
    total += window.used - (isNew ? 0 : last.used);
    last = window;
  }
  return total;
}
