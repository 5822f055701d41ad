/** One job: its error and its data, and the buttons that retry or remove it. */
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import type { QueueHost } from "../../concurrency/queue/host.ts";
import { countHeld, placeOfHead } from "../../concurrency/queue/inspect/heads.ts";
import { storedFailure, storedJob } from "../../concurrency/queue/inspect/stored-jobs.ts";
import type { QueueCounts, StoredJob } from "../../concurrency/queue/job.ts";
import { Question } from "../question.tsx";
import { ErrorBanner, ReadOnlyNote, useFocus, useQuery, useSession, useUnmounted } from "../session.tsx";
import { pluralize } from "../text.ts";
import { JobDetails, type ShownJob } from "./job-details.tsx";
import { hostAt, keysOf, linkToJob, nameText, REFRESH_MS } from "./read.ts";

/** The page follows a job more closely once the user has made it run. */
const FOLLOW_MS = 1_000;

interface JobPanelProps {
  readonly address: string;
  readonly id: string;
  readonly failedAt: number | undefined;
  readonly counts: QueueCounts;
  /** The job is read again when this changes. */
  readonly changes: number;
  readonly changed: () => void;
  /** Called when a retried job has another state, so that the counts are not older than the job. */
  readonly moved: () => void;
}

/** The job that has failed at `failedAt`. If that one is gone, or without `failedAt`, the current job with this id. */
async function readJob(
  host: QueueHost,
  id: string,
  failedAt: number | undefined,
  signal: AbortSignal,
): Promise<ShownJob | undefined> {
  const call = { signal };
  const job =
    (failedAt === undefined ? undefined : await storedFailure(host, id, failedAt, call)) ??
    (await storedJob(host, id, call));
  if (job?.group === undefined || job.state === "failed") return job;
  if (job.state === "held") return { ...job, waitsFor: (await placeOfHead(host, job.group, call)).id };
  return { ...job, holds: await countHeld(host, job.group, call) };
}

/** What has become of a job since the user has made it ready. `before` is the job as the user saw it then. */
function outcomeOf(before: StoredJob, job: StoredJob | undefined, { workers }: QueueCounts): string {
  const wasFailed = before.state === "failed";
  const lead = wasFailed ? "Retried" : "Started";
  if (job === undefined) return `${lead}: the job has finished, unless somebody has removed it.`;
  if (job.state === "failed") return `${lead}, but the job has failed${wasFailed ? " again" : " for good"}.`;
  if (job.state === "running") return `${lead}: the job is running.`;
  if (job.state === "delayed") {
    return job.attempts > (wasFailed ? 0 : before.attempts)
      ? `${lead}, but the attempt has failed. The job waits for its next one.`
      : "The job is delayed again: its run has postponed it, or its id was added again.";
  }
  const text = wasFailed ? "Retried: the job is back in the queue." : "The job is due now.";
  return workers > 0 ? text : `${text} It will run when an application starts a worker.`;
}

export function JobPanel({ address, id, failedAt, counts, changes, changed, moved }: JobPanelProps) {
  const { client, mayWrite } = useSession();
  const closed = useUnmounted();
  /** The job as it was before the user's retry. */
  const [retried, setRetried] = useState<StoredJob>();
  const { response, error } = useQuery(
    async (client, signal) => ({ job: await readJob(hostAt(client, address), id, failedAt, signal), client, changes }),
    retried === undefined ? REFRESH_MS : FOLLOW_MS,
    changes,
  );
  /** The job that the user is asked to remove. Another job may get its id meanwhile. */
  const [asked, setAsked] = useState<ShownJob>();
  const [isWorking, setWorking] = useState(false);
  const [result, setResult] = useState<string | Error>();
  const cancel = useRef<HTMLButtonElement>(null);
  useLayoutEffect(() => cancel.current?.focus(), [asked]);
  // A job's methods use the client that has read it.
  useLayoutEffect(() => setAsked(undefined), [client]);
  const panel = useRef<HTMLElement>(null);
  useFocus(panel, "h2");
  const isCurrent = !isWorking && response?.changes === changes && response.client === client;
  const run = async (task: () => Promise<string>): Promise<void> => {
    if (!isCurrent) return;
    setWorking(true);
    setAsked(undefined);
    setResult(undefined);
    setRetried(undefined);
    setResult(await task().catch((reason: Error) => reason));
    setWorking(false);
    changed();
  };
  const retry = async (job: StoredJob): Promise<string> => {
    if (await job.retry()) {
      setRetried(job);
      return "";
    }
    return job.state === "failed"
      ? "Not retried: the job is gone, or its id was added again. Its old data would undo that add."
      : "Nothing was changed: the job is running, has failed meanwhile, or is gone.";
  };
  const remove = async (job: StoredJob): Promise<string> =>
    (await job.remove()) ? "The job is removed." : "Not removed: the job is running, has failed meanwhile, or is gone.";
  const search = async (): Promise<string> => {
    const found = await storedJob(hostAt(client, address), id, { scanFailed: true, signal: closed });
    if (found === undefined) return "No failed job has this id.";
    location.replace(linkToJob(address, found));
    return "";
  };
  const job = response?.job;
  /** Undefined until the job has been read after the retry. */
  const outcome = retried !== undefined && isCurrent ? outcomeOf(retried, job, counts) : undefined;
  useLayoutEffect(() => void (outcome && moved()), [outcome]);
  const keys = keysOf(address);
  const mayChange = job !== undefined && job.state !== "running" && mayWrite(keys.name, keys.rangeEnd);
  return (
    <section class={error === undefined ? "card panel" : "card panel stale"} aria-label="Job" ref={panel}>
      <div class="bar">
        <h2 class="path key" tabIndex={-1}>
          <span>job</span> {nameText(id)}
        </h2>
        {mayChange && asked === undefined && (
          // With a key, a second press of Enter or of the mouse does not reach the buttons of the job's next state.
          <div key={job.cursor} class="actions">
            {(job.state === "failed" || job.state === "delayed") && (
              <button type="button" class="primary" onClick={() => run(() => retry(job))}>
                {job.state === "failed" ? "Retry" : "Run now"}
              </button>
            )}
            <button type="button" onClick={() => setAsked(job)}>
              Remove
            </button>
          </div>
        )}
      </div>
      <ErrorBanner error={result instanceof Error ? result : error} />
      <p role="status" class="result">
        {isWorking || retried !== undefined ? (outcome ?? "Working …") : typeof result === "string" && result}
      </p>
      {asked !== undefined && mayChange && (
        <Question cancel={() => setAsked(undefined)}>
          <p>
            The {asked.state} job will never run. You cannot undo this.{" "}
            {Boolean(asked.holds) &&
              `Removing it frees the group ${nameText(asked.group!)}, whose ${pluralize(asked.holds!, "held job")} can then run.`}
          </p>
          <button type="button" ref={cancel} onClick={() => setAsked(undefined)}>
            Cancel
          </button>
          <button type="button" class="danger" onClick={() => run(() => remove(asked))}>
            Remove this job
          </button>
        </Question>
      )}
      {response === undefined ? (
        error === undefined && <p class="muted">Loading …</p>
      ) : job === undefined ? (
        <p class="muted">
          The queue has no job with this id. A finished job is not kept.{" "}
          {counts.failed > 0 && result === undefined && (
            <button type="button" class="link" onClick={() => run(search)}>
              Search all failed jobs
            </button>
          )}
        </p>
      ) : (
        <>
          {failedAt !== undefined && job.failedAt !== failedAt && retried === undefined && (
            <p class="muted">The failed job has left the list. This is the job that has its id now.</p>
          )}
          <JobDetails address={address} job={job} counts={counts} />
          <ReadOnlyNote {...keys} />
        </>
      )}
    </section>
  );
}
