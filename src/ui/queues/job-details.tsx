/** What the store has of a job, and what the job waits for. */
import { useMemo, useState } from "preact/hooks";
import { EMPTY } from "../../base/bytes.ts";
import type { QueueCounts, StoredJob } from "../../concurrency/queue/job.ts";
import { MASK } from "../secrets.ts";
import { useSession } from "../session.tsx";
import { dateAndTime, displayValue, formatCount, pluralize, readableBytes } from "../text.ts";
import { linkToJob, linkToList, nameText, storedData } from "./read.ts";
import { meaningOf } from "./summary.tsx";

export interface ShownJob extends StoredJob {
  /** For a held job, the id of its group's first job. Undefined until a worker has given the group one. */
  readonly waitsFor?: string | undefined;
  /** For the first job of a group, the number of the group's held jobs. */
  readonly holds?: number;
}

interface JobDetailsProps {
  readonly address: string;
  readonly job: ShownJob;
  readonly counts: QueueCounts;
}

export function JobDetails({ address, job, counts }: JobDetailsProps) {
  const { isMasked } = useSession();
  const [reveals, setReveals] = useState(false);
  const { state, group, priority, attempts, dueAt, failedAt, waitsFor, holds = 0 } = job;
  const [data, error] = useMemo(
    () => [displayValue(EMPTY, storedData(job), reveals), displayValue(EMPTY, readableBytes(job.error ?? ""), reveals)],
    [job, reveals],
  );
  return (
    <>
      <p class="metadata">
        <span>
          <span class={state === "failed" ? "chip delete" : "chip"}>{state}</span>{" "}
          {waitsFor !== undefined ? (
            <>
              Waiting for its group's first job,{" "}
              <a class="key" href={linkToJob(address, { id: waitsFor })}>
                {nameText(waitsFor)}
              </a>
              .
            </>
          ) : state === "held" && group !== undefined ? (
            "Waiting for a worker, which runs the jobs of its group in their order."
          ) : (
            meaningOf(state, counts)
          )}
        </span>
        <span>
          priority <b>{priority}</b>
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
            group <b class="key">{nameText(group)}</b>
          </span>
        )}
        {holds > 0 && (
          <span>
            It holds <a href={linkToList(address, { state: "held", group })}>{pluralize(holds, "job")}</a> of its group.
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
