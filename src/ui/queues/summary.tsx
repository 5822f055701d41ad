/** A queue's counts and warnings. */
import type { JobState } from "../../concurrency/queue/job.ts";
import { linkTo } from "../location.ts";
import { duration, formatCount, pluralize } from "../text.ts";
import { type QueueSummary, STATES } from "./read.ts";

export const MEANINGS: Readonly<Record<JobState, string>> = {
  ready: "Due, and waiting for a worker.",
  delayed: "Waiting for a delay, or for the next attempt.",
  held: "Waiting for an earlier job of the same group, or for a run with the same id.",
  running: "Claimed by a worker.",
  failed: "Waiting until somebody retries or removes it.",
};

export function Summary({ summary, shown }: { readonly summary: QueueSummary; readonly shown?: JobState | undefined }) {
  const { address, counts, readyAgeMs } = summary;
  const waiting = counts.ready + counts.delayed + counts.held + counts.running;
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
      {counts.workers === 0 && waiting > 0 && (
        <p class="banner" role="status">
          <b>No worker.</b> {pluralize(waiting, "job")} will not run until an application starts one.
        </p>
      )}
      <div class="states">
        {STATES.map((state) => (
          <a
            key={state}
            href={linkTo(`queues/${address}`, { state })}
            title={MEANINGS[state]}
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
