/** A page of the jobs in one state. Its rows move as the jobs do, so they have no button that writes. */
import { EMPTY } from "../../base/bytes.ts";
import { placeOfHead } from "../../concurrency/queue/inspect/heads.ts";
import { MASK } from "../secrets.ts";
import { ErrorBanner, useQuery, useSession } from "../session.tsx";
import { dateAndTime, displayValue, formatCount, NO_VALUE, truncate } from "../text.ts";
import {
  errorText,
  hostAt,
  type JobFilter,
  linkToJob,
  linkToList,
  nameText,
  REFRESH_MS,
  readJobs,
  storedData,
} from "./read.ts";

const PAGE_JOBS = 25;
/** To find the failed jobs of a group, the list may have to read all failed jobs. */
const SCAN_REFRESH_MS = 60_000;

interface JobListProps extends JobFilter {
  readonly address: string;
  /** The list is read again when this changes. */
  readonly changes: number;
}

export function JobList({ address, state, group, after, changes }: JobListProps) {
  const { isMasked } = useSession();
  const { response, error } = useQuery(
    async (client, signal) => {
      const host = hostAt(client, address);
      const jobs = await readJobs(host, { state, group, after }, PAGE_JOBS + 1, signal);
      const groups = new Set(state === "held" ? jobs.flatMap((job) => job.group ?? []) : []);
      const heads = new Map<string | undefined, string | undefined>(
        await Promise.all(
          [...groups].map(async (name) => [name, (await placeOfHead(host, name, { signal })).id] as const),
        ),
      );
      return jobs.map((job) => ({
        job,
        head: heads.get(job.group),
        data: truncate(displayValue(EMPTY, storedData(job)).text.replace(/\n */g, " ")),
        reason: job.error && errorText(job.error),
      }));
    },
    state === "failed" && group !== undefined ? SCAN_REFRESH_MS : REFRESH_MS,
    changes,
  );
  if (response === undefined)
    return error === undefined ? <p class="muted">Loading …</p> : <ErrorBanner error={error} />;
  const timeLabel = state === "failed" ? "failed at" : state === "held" ? "waits for" : "due at";
  return (
    <div class={error === undefined ? undefined : "stale"}>
      <ErrorBanner error={error} />
      {response.length === 0 ? (
        <p class="card muted empty">
          No {after !== undefined && "more "}
          {state} jobs{group !== undefined && " in this group"}.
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
            {response.slice(0, PAGE_JOBS).map(({ job, head, data, reason }) => {
              const time = job.failedAt ?? job.dueAt;
              return (
                <tr key={job.cursor}>
                  <td>
                    <a class="key truncate" href={linkToJob(address, job)}>
                      {nameText(job.id)}
                    </a>
                    {job.priority !== "normal" && <span class="chip">{job.priority} priority</span>}
                  </td>
                  <td data-label="group" class="key">
                    {job.group === undefined ? (
                      NO_VALUE
                    ) : (
                      <a class="truncate" href={linkToList(address, { state, group: job.group })}>
                        {nameText(job.group)}
                      </a>
                    )}
                  </td>
                  <td data-label="failed attempts">{formatCount(job.attempts)}</td>
                  <td data-label={timeLabel}>
                    {head !== undefined ? (
                      <a class="key truncate" href={linkToJob(address, { id: head })}>
                        {nameText(head)}
                      </a>
                    ) : time === undefined ? (
                      NO_VALUE
                    ) : (
                      dateAndTime(time)
                    )}
                  </td>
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
        {after !== undefined && <a href={linkToList(address, { state, group })}>First page</a>}
        {response.length > PAGE_JOBS && (
          <a href={linkToList(address, { state, group, after: response[PAGE_JOBS - 1]!.job.cursor })}>Next page</a>
        )}
      </p>
    </div>
  );
}
