/** A queue's counts and warnings. */
import type { WaitingGroup } from "../../concurrency/queue/inspect/heads.ts";
import { STATES, totalOf } from "../../concurrency/queue/inspect/list.ts";
import type { JobState, QueueCounts } from "../../concurrency/queue/job.ts";
import { duration, formatCount, pluralize } from "../text.ts";
import { linkToJob, linkToList, nameText, type QueueSummary } from "./read.ts";

const MEANINGS: Readonly<Record<JobState, string>> = {
  ready: "Due, and waiting for a worker.",
  delayed: "Waiting for a delay, or for the next attempt.",
  held: "Waiting for an earlier job of the same group, or for a run with the same id.",
  running: "Claimed by a worker.",
  failed: "Waiting until somebody retries or removes it.",
};
/** Only a worker moves a job out of these states. */
const WITHOUT_WORKER: Partial<typeof MEANINGS> = {
  held: "Waiting for a worker, which runs the jobs of a group or an id one after the other.",
  running: "Left by a worker that is gone, and waiting for a new one.",
};

export const meaningOf = (state: JobState, { workers }: QueueCounts): string =>
  (workers === 0 && WITHOUT_WORKER[state]) || MEANINGS[state];

/** The alert for a ready job fires after this long too. */
const LONG_RUN_MS = 600_000;

const isBlocked = ({ head, waitedMs }: WaitingGroup): boolean =>
  head?.error !== undefined || (head?.state === "running" && waitedMs > LONG_RUN_MS);

export const hasWarnings = ({ counts, groups }: QueueSummary): boolean =>
  counts.workers === 0 || groups.some(isBlocked);

/** Why jobs do not run. */
export function Warnings({ summary: { address, counts, groups } }: { readonly summary: QueueSummary }) {
  const waiting = totalOf(counts) - counts.failed;
  const [blocked, ...others] = groups.filter(isBlocked);
  return (
    <>
      {counts.workers === 0 && totalOf(counts) > 0 && (
        <p class="banner" role="status">
          <b>No worker.</b>{" "}
          {waiting > 0
            ? `${pluralize(waiting, "job")} will not run until an application starts one.`
            : `If you retry the ${pluralize(counts.failed, "failed job")}, nothing runs until an application starts one.`}
        </p>
      )}
      {blocked !== undefined && (
        <p class="banner" role="status">
          <b>
            The group <span class="key">{nameText(blocked.group)}</span> is blocked.
          </b>{" "}
          <span>
            <a href={linkToJob(address, blocked.head!)}>Its first job</a>{" "}
            {blocked.head!.error === undefined ? "is still running" : "is being retried"}, and holds{" "}
            {pluralize(blocked.held, "job")}. {others.length > 0 && "Other groups are blocked too."}
          </span>
        </p>
      )}
    </>
  );
}

interface SummaryProps {
  readonly summary: QueueSummary;
  readonly shown?: JobState | undefined;
  /** The links keep this filter. */
  readonly group?: string | undefined;
}

export function Summary({ summary, shown, group }: SummaryProps) {
  const { address, counts, readyAgeMs } = summary;
  return (
    <>
      <p class="metadata">
        <b>{pluralize(counts.workers, "worker")}</b>
        {counts.ready > 0 && (
          <span>
            the oldest ready job has waited <b>{duration(readyAgeMs)}</b>
          </span>
        )}
      </p>
      <Warnings summary={summary} />
      <div class="states">
        {STATES.map((state) => (
          <a
            key={state}
            href={linkToList(address, { state, group })}
            title={meaningOf(state, counts)}
            class={state === "failed" && counts.failed > 0 ? "failed" : undefined}
            aria-current={state === shown ? "true" : undefined}
          >
            <b>{formatCount(counts[state])}</b> {state}
          </a>
        ))}
      </div>
    </>
  );
}
