/** Retries or removes all failed jobs of a queue, or of one of its groups. */
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { type Action, changeFailed, countFailed } from "../../concurrency/queue/inspect/changes.ts";
import { longWrite } from "../long-writes.ts";
import { Question } from "../question.tsx";
import type { Progress } from "../queue-memory.ts";
import { ErrorBanner, ReadOnlyNote, useSession, useUnmounted } from "../session.tsx";
import { formatCount, fromAddress, keyName, pluralize } from "../text.ts";
import { hostAt, keysOf, nameText } from "./read.ts";

const ACTIONS = {
  retry: {
    verb: "Retry",
    noun: "retry",
    done: "retried",
    effect: "Each job runs again, with all its attempts.",
    whySkipped: "gone, or its id was added again",
  },
  remove: {
    verb: "Remove",
    noun: "removal",
    done: "removed",
    effect: "These jobs will never run. You cannot undo this.",
    whySkipped: "already gone",
  },
} as const;

/** The failed jobs at the time of a question. The user has not agreed to any job that fails after this revision. */
interface Asked {
  readonly action: Action;
  readonly group: string | undefined;
  readonly count: number;
  readonly revision: number;
}

/** The progress of this queue. It stays until the user has seen its end, and has left the queue. */
function useProgress(address: string): readonly [Progress | undefined, (progress: Progress) => void] {
  const { queueMemory } = useSession();
  const { progress, events } = queueMemory;
  const [shown, show] = useState(progress.get(address));
  useLayoutEffect(() => {
    const update = (): void => show(progress.get(address));
    events.addEventListener("progress", update);
    return () => {
      events.removeEventListener("progress", update);
      if (progress.get(address)?.isRunning === false) progress.delete(address);
    };
  }, [queueMemory]);
  const set = (now: Progress): void => {
    progress.set(address, now);
    events.dispatchEvent(new Event("progress"));
  };
  return [shown, set];
}

interface AllFailedProps {
  readonly address: string;
  readonly group: string | undefined;
  /** Whether the page lists failed jobs. Otherwise this shows only its progress. */
  readonly isOffered: boolean;
  readonly changed: () => void;
}

export function AllFailed({ address, group, isOffered, changed }: AllFailedProps) {
  const { client, mayWrite } = useSession();
  const closed = useUnmounted();
  const [asked, setAsked] = useState<Asked>();
  const [askError, setAskError] = useState<Error>();
  const [progress, setProgress] = useProgress(address);
  const cancel = useRef<HTMLButtonElement>(null);
  // Focus a harmless button, so that pressing Enter twice changes nothing.
  useLayoutEffect(() => cancel.current?.focus(), [asked]);
  // A new client may be connected to another cluster, which has other revisions.
  useLayoutEffect(() => {
    setAsked(undefined);
    setAskError(undefined);
  }, [client, group, isOffered]);
  useEffect(() => {
    if (progress?.isRunning === false) changed();
  }, [progress]);
  const ask = async (action: Action): Promise<void> => {
    setAskError(undefined);
    await countFailed(hostAt(client, address), group, { signal: closed }).then(
      (counted) => setAsked(counted.count > 0 ? { action, group, ...counted } : undefined),
      setAskError,
    );
    // The list must not be older than the question.
    changed();
  };
  const confirm = async ({ action, group, count, revision }: Asked): Promise<void> => {
    const now = { action, count, done: 0, isRunning: true };
    const change = () =>
      changeFailed(hostAt(client, address), action, {
        call: {},
        revision,
        isWanted: (job) => group === undefined || job.group === group,
        onResult(_, isDone) {
          now.done += Number(isDone);
          setProgress({ ...now });
        },
      });
    setAsked(undefined);
    setProgress({ ...now });
    const what = `The ${ACTIONS[action].noun} of the failed jobs of ${keyName(fromAddress(address))}`;
    try {
      await longWrite(change, { what, closed });
      setProgress({ ...now, isRunning: false });
    } catch (error) {
      setProgress({ ...now, isRunning: false, error: error as Error });
    }
  };
  const keys = keysOf(address);
  const mayChange = isOffered && mayWrite(keys.name, keys.rangeEnd) && progress?.isRunning !== true;
  return (
    <>
      {isOffered && <ReadOnlyNote {...keys} />}
      {mayChange && asked === undefined && (
        <div class="bar">
          {(["retry", "remove"] as const).map((action) => (
            <button key={action} type="button" onClick={() => ask(action)}>
              {ACTIONS[action].verb} all{group !== undefined && " of this group"}
            </button>
          ))}
        </div>
      )}
      {mayChange && asked !== undefined && (
        <Question cancel={() => setAsked(undefined)}>
          <p>{ACTIONS[asked.action].effect}</p>
          <button type="button" ref={cancel} onClick={() => setAsked(undefined)}>
            Cancel
          </button>
          <button type="button" class={asked.action === "remove" ? "danger" : "primary"} onClick={() => confirm(asked)}>
            {ACTIONS[asked.action].verb} {pluralize(asked.count, "job")}
            {asked.group !== undefined && ` of ${nameText(asked.group)}`}
          </button>
        </Question>
      )}
      <ErrorBanner error={askError ?? progress?.error} />
      <p role="status" class="result">
        {progress !== undefined && progressText(progress)}
      </p>
    </>
  );
}

function progressText({ action, count, done, isRunning, error }: Progress): string {
  const { done: verb, whySkipped } = ACTIONS[action];
  if (isRunning) return `${formatCount(done)} of ${pluralize(count, "failed job")} ${verb} …`;
  const text = `${pluralize(done, "job")} ${verb}.`;
  if (error !== undefined) return `Stopped. At least ${text}`;
  return done === count ? text : `${text} ${pluralize(count - done, "job")} skipped: ${whySkipped}.`;
}
