/** The range of revisions that the store has, and their times. */
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { StoreError } from "../base/errors.ts";
import type { Client } from "../client/client.ts";
import { decodeMemberStats } from "../health/stats.ts";
import { appendSamples, type RevisionSample, revisionAt } from "./revision-times.ts";
import { useQuery, useSession } from "./session.tsx";
import { timeOfDay } from "./text.ts";

const REFRESH_MS = 5_000;
const HOUR_MS = 3_600_000;

export interface Revisions {
  /** The oldest revision that the store still has. */
  readonly first: number;
  readonly last: number;
  /** The member has no leader. It may lack newer revisions, and writes are unavailable. */
  readonly isStale: boolean;
  readonly samples: readonly RevisionSample[];
  /** The command that runs `quorate` on the member's host. */
  readonly ownCommand: string | undefined;
}

/** The current stats of the member that serves the web UI. */
async function ownSample(client: Client, signal: AbortSignal) {
  const { header, result } = await client.request({ kind: "stats", own: true }, { signal });
  const { now, ownCommand } = decodeMemberStats(result).find(({ member }) => member.id === header.memberId)!;
  return { ...now!, ownCommand };
}

/** `key` is one that the view shows, so that the user may probably read it. */
export async function ownRevisions(client: Client, isEtcd: boolean, key: Uint8Array | string, signal: AbortSignal) {
  const { time, revision, compactRevision, hasLeader, ownCommand } = await ownSample(client, signal);
  const first = isEtcd
    ? await firstOf(client, key.length > 0 ? key : "\0", revision, signal)
    : Math.max(1, compactRevision);
  return { first, last: revision, isStale: hasLeader === 0, sample: { time, revision }, ownCommand };
}

/** The oldest revision that a real etcd still has. etcd reports it only to a watch that starts before it. */
async function firstOf(client: Client, key: Uint8Array | string, last: number, signal: AbortSignal): Promise<number> {
  try {
    await client.get(key, { revision: 1, serializable: true, signal });
    return 1;
  } catch (error) {
    if (StoreError.is(error, "PERMISSION_DENIED")) return 1;
    if (!StoreError.is(error, "COMPACTED")) throw error;
  }
  try {
    await client.watch(key, { startRevision: 1, requireLeader: false, signal }).next();
  } catch (error) {
    if (StoreError.is(error, "COMPACTED")) return Number(error.details.compactRevision);
  }
  return last;
}

/** The members' samples of the last hour, plus each `newest` that the web UI has seen. */
function useRevisionSamples(newest: RevisionSample | undefined): readonly RevisionSample[] {
  const seen = useRef<readonly RevisionSample[]>([]);
  if (newest !== undefined) seen.current = appendSamples(seen.current, [newest]);
  // A restarted member has lost its earlier samples, so take the member with the longest history.
  const { response: past } = useQuery(async (client, signal) => {
    const { members } = await client.stats({ pastMs: HOUR_MS, signal });
    const begin = (samples: readonly RevisionSample[]): number => samples[0]?.time ?? Infinity;
    return members
      .map(({ samples, now }) => [...samples, ...(now === undefined ? [] : [now])])
      .reduce((a, b) => (begin(b) < begin(a) ? b : a), []);
  }, Infinity);
  return useMemo(() => appendSamples(appendSamples([], past ?? []), seen.current), [past, newest]);
}

/** Polls every few seconds. `key` is the key or the prefix that the view shows. */
export function useRevisions(key: Uint8Array | string = "") {
  const { isEtcd } = useSession();
  const { response: now, error } = useQuery(
    (client, signal) => ownRevisions(client, isEtcd, key, signal),
    REFRESH_MS,
    isEtcd && String(key),
  );
  const samples = useRevisionSamples(now?.sample);
  const revisions = useMemo((): Revisions | undefined => now && { ...now, samples }, [now, samples]);
  return { revisions, error };
}

export const StaleBanner = ({ shows = "its local data" }: { readonly shows?: string }) => (
  <p class="banner" role="status">
    <b>Data may be stale.</b> This member cannot reach a quorum. You see {shows}, and writes are unavailable.{" "}
    <a href="#/cluster">See what helps</a>
  </p>
);

interface TimeFieldProps {
  readonly text: string;
  readonly revisions: Revisions | undefined;
  /** The revision that the view shows. If the user chooses another one elsewhere, the field is cleared. */
  readonly chosen: number | undefined;
  /** `undefined`: the time leads to no revision. */
  readonly choose: (revision: number | undefined) => void;
}

/** Jumps to a time within the last hour. */
export function TimeField({ text, revisions, chosen, choose }: TimeFieldProps) {
  const field = useRef<HTMLInputElement>(null);
  /** Why the time leads to no revision. */
  const [problem, setProblem] = useState("");
  /** The revision of the time in the field. */
  const typed = useRef<number | undefined>(undefined);
  useEffect(() => {
    if (field.current === null || field.current === document.activeElement || chosen === typed.current) return;
    field.current.value = "";
    typed.current = undefined;
    setProblem("");
  }, [chosen]);
  if (revisions === undefined) return null;
  const { samples, first } = revisions;
  const enter = (time: string): void => {
    const revision = time === "" ? undefined : revisionAt(samples, time);
    const isCompacted = revision !== undefined && revision < first;
    const unknown = `The revision at ${time} is unknown. The recorded times begin at ${timeOfDay(samples[0]!.time)}.`;
    setProblem(
      isCompacted ? `The history of ${time} was compacted.` : time !== "" && revision === undefined ? unknown : "",
    );
    typed.current = isCompacted ? undefined : revision;
    choose(typed.current);
  };
  const chooseOldest = (): void => {
    field.current!.value = "";
    setProblem("");
    // Changes begins after the chosen revision, and the store still has the changes of `first`.
    choose(Math.max(1, first - 1));
  };
  return (
    <>
      <label title="A time within the last hour">
        {text} <input ref={field} type="time" onChange={({ currentTarget }) => enter(currentTarget.value)} />
      </label>
      {problem !== "" && (
        <p class="banner time-problem" role="alert">
          {problem}
          <button type="button" onClick={chooseOldest}>
            Go to the oldest revision
          </button>
        </p>
      )}
    </>
  );
}
