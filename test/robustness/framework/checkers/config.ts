import { OK, type Verdict, violation } from "../../../../src/testing/checkers/verdict.ts";

/** A write to the key. A deletion has no `text`. A write without a response has no `revision`. */
export interface ConfigWrite {
  readonly revision: number | undefined;
  readonly text: string | undefined;
}

/** One update that a `ConfigWatcher` reported. */
export interface ConfigObservation {
  readonly kind: "value" | "invalid" | "absent";
  readonly revision: number;
  /** The value as it was written. */
  readonly text?: string | undefined;
}

/** Everything that one `ConfigWatcher` reported. */
export interface ConfigRecord {
  readonly name: string;
  readonly seen: readonly ConfigObservation[];
  /** The text of `current` at the end. */
  readonly current: string | undefined;
}

/** Options of `checkConfig()`. */
interface ConfigCheckOptions {
  readonly isValid: (text: string) => boolean;
  /** The last valid value that was written. */
  readonly newest: string;
  /** An invalid value was written after `newest`. */
  readonly endsInvalid: boolean;
}

/**
 * A `ConfigWatcher` must report only values that were written, never an older value after a newer one. It must report
 * invalid values as invalid, and end on the newest valid value.
 */
export function checkConfig(
  records: readonly ConfigRecord[],
  writes: readonly ConfigWrite[],
  options: ConfigCheckOptions,
): Readonly<Record<string, Verdict>> {
  const verdict = (check: (record: ConfigRecord) => string | undefined): Verdict => {
    const broken = records.flatMap((record) => {
      const why = check(record);
      return why === undefined ? [] : [`${record.name}: ${why}`];
    });
    return broken.length === 0 ? OK : violation(broken.join("; "));
  };
  const at = new Map(
    writes.flatMap((write) => (write.revision === undefined ? [] : [[write.revision, write] as const])),
  );
  const uncertain = writes.filter(({ revision }) => revision === undefined);
  const texts = new Set(uncertain.map(({ text }) => text));
  return {
    "configs report what was written": verdict(({ seen }) => {
      for (const { kind, revision, text } of seen) {
        const write = at.get(revision);
        // "absent" may name a later revision than that of the deletion, so it cannot be compared.
        if (kind === "absent") continue;
        const known = write === undefined ? undefined : write.text;
        if (kind === "value") {
          if (text === undefined || !options.isValid(text)) return `reported ${text}, which is not valid, as a value`;
          if (write === undefined ? !texts.has(text) : known !== text)
            return `reported ${text} of revision ${revision}, where ${known} was written`;
        } else if (write !== undefined && (known === undefined || options.isValid(known))) {
          return `reported ${known} of revision ${revision} as invalid`;
        }
      }
      return undefined;
    }),
    "configs are monotonic": verdict(({ seen }) => {
      let last = 0;
      for (const { kind, revision } of seen) {
        if (revision <= last) return `reported ${kind} of revision ${revision} after revision ${last}`;
        last = revision;
      }
      return undefined;
    }),
    "configs converge to the newest": verdict(({ seen, current }) => {
      if (current !== options.newest) return `ends on ${current}, not on ${options.newest}`;
      const last = seen.at(-1)?.kind;
      if (last !== (options.endsInvalid ? "invalid" : "value")) return `reported ${last} last`;
      return undefined;
    }),
  };
}
