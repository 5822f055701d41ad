/** A page of the jobs in one state. Its rows move as the jobs do, so they have no button that writes. */
import { EMPTY, encodeUtf8 } from "../../base/bytes.ts";
import type { JobState } from "../../concurrency/queue/job.ts";
import { linkTo } from "../location.ts";
import { MASK } from "../secrets.ts";
import { ErrorBanner, useQuery, useSession } from "../session.tsx";
import { dateAndTime, displayValue, formatCount, keyName, NO_VALUE, readableBytes, truncate } from "../text.ts";
import { linkToJob, queueAt, REFRESH_MS, readJobs, storedData } from "./read.ts";

const PAGE_JOBS = 25;

interface JobListProps {
  readonly address: string;
  readonly state: JobState;
  /** The cursor of the last job on the previous page. It is "" on the first page. */
  readonly after: string;
  /** The list is read again when this changes. */
  readonly changes: number;
}

export function JobList({ address, state, after, changes }: JobListProps) {
  const { isMasked } = useSession();
  const { response, error } = useQuery(
    async (client, signal) => {
      const jobs = await readJobs(queueAt(client, address), PAGE_JOBS + 1, {
        state,
        after: after || undefined,
        signal,
      });
      return jobs.map((job) => ({
        job,
        data: truncate(displayValue(EMPTY, storedData(job)).text.replace(/\n */g, " ")),
        reason: job.error && truncate(displayValue(EMPTY, readableBytes(job.error)).text),
      }));
    },
    REFRESH_MS,
    changes,
  );
  if (response === undefined)
    return error === undefined ? <p class="muted">Loading …</p> : <ErrorBanner error={error} />;
  const timeLabel = state === "failed" ? "failed at" : "due at";
  return (
    <div class={error === undefined ? undefined : "stale"}>
      <ErrorBanner error={error} />
      {response.length === 0 ? (
        <p class="card muted empty">
          No {after !== "" && "more "}
          {state} jobs.
        </p>
      ) : (
        <table class="card rows jobs">
          <thead>
            <tr>
              <th>id</th>
              <th>group</th>
              <th>failed attempts</th>
              <th>{timeLabel}</th>
              <th>last error</th>
              <th>data</th>
            </tr>
          </thead>
          <tbody>
            {response.slice(0, PAGE_JOBS).map(({ job, data, reason }) => {
              const time = job.failedAt ?? job.dueAt;
              return (
                <tr key={job.cursor}>
                  <td>
                    <a class="key truncate" href={linkToJob(address, job)}>
                      {keyName(encodeUtf8(job.id))}
                    </a>
                  </td>
                  <td data-label="group" class="key">
                    <span class="truncate">{job.group === undefined ? NO_VALUE : keyName(encodeUtf8(job.group))}</span>
                  </td>
                  <td data-label="failed attempts">{formatCount(job.attempts)}</td>
                  <td data-label={timeLabel}>{time === undefined ? NO_VALUE : dateAndTime(time)}</td>
                  <td data-label="last error">
                    <span class="clamp">{!reason ? NO_VALUE : isMasked ? MASK : reason}</span>
                  </td>
                  <td data-label="data" class="mono">
                    <span class="clamp">{isMasked ? MASK : data}</span>
                  </td>
                </tr>
              );
            })}
          </tbody>
        </table>
      )}
      <p class="pages">
        {after !== "" && <a href={linkTo(`queues/${address}`, { state })}>First page</a>}
        {response.length > PAGE_JOBS && (
          <a href={linkTo(`queues/${address}`, { state, after: response[PAGE_JOBS - 1]!.job.cursor })}>Next page</a>
        )}
      </p>
    </div>
  );
}
