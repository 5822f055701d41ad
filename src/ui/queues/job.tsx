/** One job: its error and its data, and the buttons that retry or remove it. */
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { EMPTY, encodeUtf8 } from "../../base/bytes.ts";
import type { StoredJob } from "../../concurrency/queue/job.ts";
import { Question } from "../question.tsx";
import { MASK } from "../secrets.ts";
import { ErrorBanner, ReadOnlyNote, useFocus, useQuery, useSession, useUnmounted } from "../session.tsx";
import { dateAndTime, displayValue, formatCount, keyName, readableBytes } from "../text.ts";
import { keysOf, linkToJob, queueAt, REFRESH_MS, readJob, storedData } from "./read.ts";
import { MEANINGS } from "./summary.tsx";

const RETRIED = "Retried: the job is back in the queue.";

interface JobPanelProps {
  readonly address: string;
  readonly id: string;
  readonly failedAt: number | undefined;
  readonly hasFailedJobs: boolean;
  /** The job is read again when this changes. */
  readonly changes: number;
  readonly changed: () => void;
}

export function JobPanel({ address, id, failedAt, hasFailedJobs, changes, changed }: JobPanelProps) {
  const { client, mayWrite } = useSession();
  const closed = useUnmounted();
  const { response, error } = useQuery(
    async (client, signal) => ({ job: await readJob(client, address, { id, failedAt, signal }), client, changes }),
    REFRESH_MS,
    changes,
  );
  /** The job that the user is asked to remove. Another job may get its id meanwhile. */
  const [asked, setAsked] = useState<StoredJob>();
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
    setResult(await task().catch((reason: Error) => reason));
    setWorking(false);
    changed();
  };
  const retry = async (job: StoredJob): Promise<string> => {
    if (await job.retry()) return job.state === "failed" ? RETRIED : "The job is due now.";
    return job.state === "failed"
      ? "Not retried: the job is gone, or another job in the queue has its id."
      : "Nothing was changed: the job is running, has failed meanwhile, or is gone.";
  };
  const remove = async (job: StoredJob): Promise<string> =>
    (await job.remove()) ? "The job is removed." : "Not removed: the job is running, has failed meanwhile, or is gone.";
  const search = async (): Promise<string> => {
    const found = await queueAt(client, address).get(id, { scanFailed: true, signal: closed });
    if (found === undefined) return "No failed job has this id.";
    location.replace(linkToJob(address, found));
    return "";
  };
  const job = response?.job;
  const hasFailedAgain = result === RETRIED && isCurrent && job?.state === "failed";
  const keys = keysOf(address);
  const mayChange = job !== undefined && job.state !== "running" && mayWrite(keys.name, keys.rangeEnd);
  return (
    <section class={error === undefined ? "card panel" : "card panel stale"} aria-label="Job" ref={panel}>
      <div class="bar">
        <h2 class="path key" tabIndex={-1}>
          <span>job</span> {keyName(encodeUtf8(id))}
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
        {isWorking
          ? "Working …"
          : hasFailedAgain
            ? "Retried, but the job has failed again."
            : typeof result === "string" && result}
      </p>
      {asked !== undefined && mayChange && (
        <Question cancel={() => setAsked(undefined)}>
          <p>The {asked.state} job will never run. You cannot undo this.</p>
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
          {hasFailedJobs && result === undefined && (
            <button type="button" class="link" onClick={() => run(search)}>
              Search all failed jobs
            </button>
          )}
        </p>
      ) : (
        <>
          {failedAt !== undefined && job.failedAt !== failedAt && result !== RETRIED && (
            <p class="muted">The failed job has left the list. This is the job that has its id now.</p>
          )}
          <JobDetails job={job} />
          <ReadOnlyNote {...keys} />
        </>
      )}
    </section>
  );
}

function JobDetails({ job }: { readonly job: StoredJob }) {
  const { isMasked } = useSession();
  const [reveals, setReveals] = useState(false);
  const { state, group, attempts, dueAt, failedAt } = job;
  const [data, error] = useMemo(
    () => [displayValue(EMPTY, storedData(job), reveals), displayValue(EMPTY, readableBytes(job.error ?? ""), reveals)],
    [job, reveals],
  );
  return (
    <>
      <p class="metadata">
        <span>
          <span class={state === "failed" ? "chip delete" : "chip"}>{state}</span> {MEANINGS[state]}
        </span>
        <span>
          failed attempts <b>{formatCount(attempts)}</b>
        </span>
        {(failedAt ?? dueAt) !== undefined && (
          <span>
            {failedAt === undefined ? "due at" : "failed at"} <b>{dateAndTime((failedAt ?? dueAt)!)}</b>
          </span>
        )}
        {group !== undefined && (
          <span>
            group <b class="key">{keyName(encodeUtf8(group))}</b>
          </span>
        )}
      </p>
      {job.error !== undefined && (
        <>
          <h3>Last error</h3>
          <pre tabIndex={0} aria-label="Last error">
            {isMasked ? MASK : error.text}
          </pre>
        </>
      )}
      <h3>Data</h3>
      <pre tabIndex={0} aria-label="Data">
        {isMasked ? MASK : data.text}
      </pre>
      {isMasked && <p class="muted small">Press h to show values.</p>}
      {(data.isMasked || error.isMasked || reveals) && !isMasked && (
        <button type="button" class="link" onClick={() => setReveals(!reveals)}>
          {reveals ? "Hide secrets" : "Show secrets"}
        </button>
      )}
    </>
  );
}
