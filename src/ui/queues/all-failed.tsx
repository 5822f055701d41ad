/** Retries or removes all failed jobs of a queue. */
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { inParallel, PARALLEL } from "../../concurrency/queue/in-parallel.ts";
import type { FailedJob } from "../../concurrency/queue/job.ts";
import type { Queue } from "../../concurrency/queue/queue.ts";
import { longWrite } from "../long-writes.ts";
import { Question } from "../question.tsx";
import { ErrorBanner, ReadOnlyNote, useSession, useUnmounted } from "../session.tsx";
import { fromAddress, keyName, pluralize } from "../text.ts";
import { keysOf, queueAt } from "./read.ts";

const ACTIONS = {
  retry: {
    verb: "Retry",
    noun: "retry",
    done: "retried",
    effect: "Each job runs again, with all its attempts.",
    whySkipped: "gone, or another job in the queue has the same id",
  },
  remove: {
    verb: "Remove",
    noun: "removal",
    done: "removed",
    effect: "These jobs will never run. You cannot undo this.",
    whySkipped: "already gone",
  },
} as const;

interface BulkAction {
  readonly action: keyof typeof ACTIONS;
  readonly count: number;
}

/** The failed jobs at the time of a question. The user has not agreed to any job that fails later. */
interface Snapshot {
  readonly first: FailedJob;
  readonly rest: AsyncIterable<FailedJob>;
}

interface Progress extends BulkAction {
  readonly done: number;
  readonly skipped: number;
  readonly isRunning: boolean;
  readonly error?: Error;
}

async function questionOf(queue: Queue, action: BulkAction["action"]): Promise<(BulkAction & Snapshot) | undefined> {
  const { failed: count } = await queue.counts();
  const rest = queue.failed();
  // The first read fixes the revision of the whole loop.
  const { value: first } = await rest.next();
  return first && count > 0 ? { action, count, first, rest } : undefined;
}

/** Takes at most `count` jobs, because more may have failed between the count and the snapshot. */
async function applyToAll({ action, count, first, rest }: BulkAction & Snapshot, applied: (isDone: boolean) => void) {
  const apply = (jobs: readonly FailedJob[]) => inParallel(jobs, async (job) => applied(await job[action]()));
  const batch = [first];
  let left = count;
  for await (const job of rest) {
    if (--left === 0) break;
    if (batch.push(job) === PARALLEL) await apply(batch.splice(0));
  }
  await apply(batch);
}

interface AllFailedProps {
  readonly address: string;
  readonly count: number;
  readonly changed: () => void;
}

export function AllFailed({ address, count, changed }: AllFailedProps) {
  const { client, mayWrite } = useSession();
  const closed = useUnmounted();
  const [asked, setAsked] = useState<BulkAction & Snapshot>();
  const [askError, setAskError] = useState<Error>();
  const [progress, setProgress] = useState<Progress>();
  const cancel = useRef<HTMLButtonElement>(null);
  // Focus a harmless button, so that pressing Enter twice changes nothing.
  useLayoutEffect(() => cancel.current?.focus(), [asked]);
  // A snapshot uses the client that has read it.
  useLayoutEffect(() => setAsked(undefined), [client]);
  const ask = async (action: BulkAction["action"]): Promise<void> => {
    setAskError(undefined);
    await questionOf(queueAt(client, address), action).then(setAsked, setAskError);
    // The list must not be older than the question.
    changed();
  };
  const confirm = async (question: BulkAction & Snapshot): Promise<void> => {
    const now = { ...question, done: 0, skipped: 0, isRunning: true };
    const applied = (isDone: boolean): void => {
      now[isDone ? "done" : "skipped"] += 1;
      setProgress({ ...now });
    };
    setAsked(undefined);
    setProgress({ ...now });
    const what = `The ${ACTIONS[question.action].noun} of the failed jobs of ${keyName(fromAddress(address))}`;
    try {
      await longWrite(() => applyToAll(question, applied), { what, closed });
      setProgress({ ...now, isRunning: false });
    } catch (error) {
      setProgress({ ...now, isRunning: false, error: error as Error });
    }
    changed();
  };
  const keys = keysOf(address);
  const mayChange = mayWrite(keys.name, keys.rangeEnd) && progress?.isRunning !== true;
  return (
    <>
      {count > 0 && <ReadOnlyNote {...keys} />}
      {mayChange && count > 0 && asked === undefined && (
        <div class="bar">
          {(["retry", "remove"] as const).map((action) => (
            <button key={action} type="button" onClick={() => ask(action)}>
              {ACTIONS[action].verb} all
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

function progressText({ action, done, skipped, isRunning, error }: Progress): string {
  const text = `${pluralize(done, "job")} ${ACTIONS[action].done}`;
  if (isRunning) return `${text} …`;
  const skips = skipped === 0 ? "" : ` ${pluralize(skipped, "job")} skipped: ${ACTIONS[action].whySkipped}.`;
  return `${error === undefined ? "" : "Stopped. At least "}${text}.${skips}`;
}
