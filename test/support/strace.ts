/** Checks a system call trace for writes that were acknowledged before they were fsynced. */

/** One system call of a trace by `strace -f -y`, at the moment it was entered or left. */
interface Call {
  readonly at: "enter" | "leave";
  readonly thread: string;
  readonly name: string;
  /** The arguments as strace prints them. */
  readonly text: string;
  readonly result: number;
}

/** A call that strace had to print in two halves becomes two events, in their places; any other enters and leaves at once. */
function* calls(trace: string): Generator<Call> {
  const open = new Map<string, { name: string; text: string }>();
  for (const line of trace.split("\n")) {
    const whole = /^(\d+) +(\w+)\((.*)\) += (-?\d+)/.exec(line);
    if (whole !== null) {
      const [, thread = "", name = "", text = "", result = ""] = whole;
      yield { at: "enter", thread, name, text, result: 0 };
      yield { at: "leave", thread, name, text, result: Number(result) };
      continue;
    }
    const first = /^(\d+) +(\w+)\((.*) <unfinished \.\.\.>$/.exec(line);
    if (first !== null) {
      const [, thread = "", name = "", text = ""] = first;
      open.set(thread, { name, text });
      yield { at: "enter", thread, name, text, result: 0 };
      continue;
    }
    const second = /^(\d+) +<\.\.\. (\w+) resumed>.* = (-?\d+)/.exec(line);
    if (second === null) continue;
    const [, thread = "", , result = ""] = second;
    const begun = open.get(thread);
    open.delete(thread);
    if (begun !== undefined) yield { at: "leave", thread, name: begun.name, text: begun.text, result: Number(result) };
  }
}

export interface Durability {
  /** The responses seen. */
  readonly responses: number;
  /** The responses sent before enough members had fsynced their record. */
  readonly early: readonly string[];
}

/**
 * For sequential puts to one key, where put i has the value `marker-<i>-` and `prevKv`. The response to put i contains
 * `marker-<i-1>-`, which identifies it, and its record contains `marker-<i>-`. `needed` is how many members must have
 * fsynced the record first.
 */
export function checkDurability(trace: string, needed: number): Durability {
  const written = new Map<string, Set<number>>();
  const syncing = new Map<string, ReadonlySet<number>>();
  const synced = new Map<number, Set<string>>();
  const responded = new Set<number>();
  const early: string[] = [];
  let newest = 0;
  for (const { at, thread, name, text, result } of calls(trace)) {
    const log = /^\d+<(.*)\/wal\/\d+\/\d+\.log>/.exec(text)?.[1];
    const markers = [...text.matchAll(/marker-(\d+)-/g)].map((match) => Number(match[1]));
    if (log !== undefined) {
      if (name === "fdatasync" || name === "fsync") {
        if (at === "enter") syncing.set(thread, new Set(written.get(log) ?? []));
        else if (result === 0) {
          for (const marker of syncing.get(thread) ?? []) {
            const members = synced.get(marker) ?? new Set();
            synced.set(marker, members.add(log));
          }
        }
      } else if (at === "leave") {
        const all = written.get(log) ?? new Set();
        written.set(log, all);
        for (const marker of markers) {
          all.add(marker);
          newest = Math.max(newest, marker);
        }
      }
    } else if (at === "enter" && /^\d+<(socket|TCP)/.test(text)) {
      // If a newer put was already in flight, this is the response to the newer one.
      for (const marker of markers) {
        const put = marker + 1;
        if (put > newest || responded.has(put)) continue;
        responded.add(put);
        const count = synced.get(put)?.size ?? 0;
        if (count < needed)
          early.push(`put ${put} was acknowledged with its record synced by ${count} of ${needed} members`);
      }
    }
  }
  return { responses: responded.size, early };
}

export const TRACED_CALLS = "write,writev,pwrite64,sendto,sendmsg,fdatasync,fsync";
