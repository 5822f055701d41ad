/** Diffs of two values. The work is split into small tasks, so that the web UI stays responsive. */
import { type ChangeObject, diffLines } from "diff";
import { useEffect, useState } from "preact/hooks";
import { pluralize } from "./text.ts";

const DIFF_TIMEOUT_MS = 25;
/** Texts with at most this many characters together need no timeout, which a busy machine would exceed by chance. */
const SMALL_CHARS = 2_000;
/** The limits for the number of hunks shown, and for the characters of each. */
const [MAX_HUNKS, MAX_HUNK_CHARS] = [30, 2_000];

type Parts = readonly ChangeObject<string>[];

function diffOf(before: string, after: string): Parts | "too much" {
  if (before.length + after.length <= SMALL_CHARS) return diffLines(before, after);
  return diffLines(before, after, { timeout: DIFF_TIMEOUT_MS }) ?? "too much";
}

function useDiff(
  before: () => string,
  after: () => string,
  ...inputs: readonly unknown[]
): Parts | "too much" | undefined {
  const [parts, setParts] = useState<Parts | "too much">();
  useEffect(() => {
    // Pretty-printing a value of a megabyte takes as long as the diff.
    const steps = [before, after, () => setParts(diffOf(before(), after()))];
    let timer: ReturnType<typeof setTimeout>;
    const next = (): void => {
      steps.shift()!();
      if (steps.length > 0) timer = setTimeout(next);
    };
    timer = setTimeout(next);
    return () => clearTimeout(timer);
  }, inputs);
  return parts;
}

const TooMuch = () => <p class="muted small">The diff is too large to show.</p>;

const truncate = (text: string): string =>
  text.length <= MAX_HUNK_CHARS
    ? text.replace(/\n$/, "")
    : `${text.slice(0, MAX_HUNK_CHARS)} … and ${pluralize(text.length - MAX_HUNK_CHARS, "more character")}`;

const More = ({ of: { length } }: { readonly of: readonly unknown[] }) =>
  length > MAX_HUNKS ? <p class="muted">… and {pluralize(length - MAX_HUNKS, "more hunk")}</p> : null;

interface DifferenceProps {
  readonly before: () => string;
  readonly after: () => string;
  /** The diff is recomputed when one of these changes. */
  readonly inputs: readonly unknown[];
  /** The message to show if the texts are equal. */
  readonly same: string;
}

/** The changed lines, as a unified diff. */
export function Difference({ before, after, inputs, same }: DifferenceProps) {
  const parts = useDiff(before, after, ...inputs);
  if (parts === undefined) return null;
  if (parts === "too much") return <TooMuch />;
  const changed = parts.filter(({ added, removed }) => added || removed);
  if (changed.length === 0) return <span class="muted small">{same}</span>;
  return (
    <div class="diff">
      {changed.slice(0, MAX_HUNKS).map(({ value, added }, i) => (
        <div key={i} class={added ? "add" : "del"}>
          {truncate(value)}
        </div>
      ))}
      <More of={changed} />
    </div>
  );
}

/** Two texts side by side. Common lines appear in both columns. */
export function SideBySide({ theirs, yours }: { readonly theirs: string; readonly yours: string }) {
  const parts = useDiff(
    () => theirs,
    () => yours,
    theirs,
    yours,
  );
  if (parts === undefined) return null;
  if (parts === "too much") return <TooMuch />;
  const rows: (readonly [left: string | undefined, right: string | undefined, isSame: boolean])[] = [];
  for (const { value, added, removed } of parts) {
    const [left, , wasSame] = rows.at(-1) ?? [undefined, undefined, true];
    if (added && !wasSame && left !== undefined) rows.push([rows.pop()![0], value, false]);
    else rows.push([added ? undefined : value, removed ? undefined : value, !added && !removed]);
  }
  return (
    <>
      <table class="diff side-by-side">
        <thead>
          <tr>
            <th>theirs</th>
            <th>yours</th>
          </tr>
        </thead>
        <tbody>
          {rows.slice(0, MAX_HUNKS).map(([left, right, isSame], i) => (
            <tr key={i}>
              <td class={isSame || left === undefined ? "" : "del"}>{truncate(left ?? "")}</td>
              <td class={isSame || right === undefined ? "" : "add"}>{truncate(right ?? "")}</td>
            </tr>
          ))}
        </tbody>
      </table>
      <More of={rows} />
    </>
  );
}
