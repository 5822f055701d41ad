/** The page of one queue: its counts and workers, and below them the jobs of a state, or one job. */
import { useEffect, useRef, useState } from "preact/hooks";
import { countsOf, STATES, totalOf } from "../../concurrency/queue/inspect/list.ts";
import { storedSchedules } from "../../concurrency/queue/inspect/schedules.ts";
import { integerOf, useQueryParam } from "../location.ts";
import { ErrorBanner, useFocus, useQuery, useSession } from "../session.tsx";
import { dateAndTime, formatCount, fromAddress, keyName, truncate } from "../text.ts";
import { AllFailed } from "./all-failed.tsx";
import { Groups } from "./groups.tsx";
import { JobPanel } from "./job.tsx";
import { JobList } from "./job-list.tsx";
import { OpenForm } from "./open-form.tsx";
import { hostAt, linkToJob, linkToList, nameText, REFRESH_MS, readSummary, readWorkers } from "./read.ts";
import { meaningOf, Summary } from "./summary.tsx";

const MAX_SCHEDULES = 10;

export function QueuePage({ address }: { readonly address: string }) {
  const { queueMemory, isStale } = useSession();
  const [chosen, setChosen] = useQueryParam("state");
  const [after, group, id, failed] = [
    useQueryParam("after"),
    useQueryParam("group"),
    useQueryParam("job"),
    useQueryParam("failed"),
  ].map(([value]) => value || undefined);
  /** Counts the changes that were made here. The page shows each at once. */
  const [changes, setChanges] = useState(0);
  const changed = (): void => setChanges((count) => count + 1);
  const [moves, setMoves] = useState(0);
  const { response, error } = useQuery(
    async (client, signal) => {
      const host = hostAt(client, address);
      const [summary, workers, schedules] = await Promise.all([
        // The counts get no signal, because older releases of etcd cannot cancel a transaction that only reads.
        countsOf(host, {}).then((counts) => readSummary(client, address, counts, signal)),
        readWorkers(host, signal),
        storedSchedules(host, { signal }),
      ]);
      const isUnused = totalOf(summary.counts) + summary.counts.workers === 0;
      if (!isUnused) queueMemory.opened.add(address);
      return { summary, workers, schedules, isUnused };
    },
    REFRESH_MS,
    changes,
    moves,
    // The counts must not be older than the list below them.
    chosen,
    id,
  );
  const counts = response?.summary.counts;
  const state = STATES.find((each) => each === chosen);
  // The state goes into the URL, so that the list does not switch when the counts change.
  useEffect(() => {
    if (counts === undefined || state !== undefined || id !== undefined) return;
    setChosen(counts.failed > 0 ? "failed" : (STATES.find((each) => counts[each] > 0) ?? "ready"));
  }, [counts, state, id]);
  const listed = id === undefined ? state : undefined;
  const container = useRef<HTMLDivElement>(null);
  useFocus(container, "[tabindex='-1']");
  const name = keyName(fromAddress(address));
  return (
    <div class={isStale || error !== undefined ? "queues stale" : "queues"} ref={container}>
      <ErrorBanner error={error} />
      <section class="card panel" aria-label={name}>
        <div class="bar">
          <h2 class="path key">{name}</h2>
          <OpenForm label="Id of a job" linkOf={(id) => linkToJob(address, { id })} />
        </div>
        {response === undefined ? (
          error === undefined && <p class="muted">Loading …</p>
        ) : (
          <>
            <Summary summary={response.summary} shown={listed} group={group} />
            {response.isUnused && (
              <p class="muted">
                No job and no worker has this queue's name. The name includes the prefix of its namespace, and does not
                end in a slash.
              </p>
            )}
            {response.workers.length > 0 && (
              <p class="muted small workers">
                Workers: <span class="key">{response.workers.map(truncate).join(", ")}</span>
                {counts!.workers > response.workers.length &&
                  ` and ${formatCount(counts!.workers - response.workers.length)} more`}
              </p>
            )}
            {response.schedules.slice(0, MAX_SCHEDULES).map(({ name, cron, lastTickAt }) => (
              <p key={name} class="muted small workers">
                Schedule <span class="key">{nameText(name)}</span> (<span class="key">{nameText(cron)}</span>):{" "}
                {lastTickAt === undefined ? "no tick yet" : `last tick at ${dateAndTime(lastTickAt)}`}
              </p>
            ))}
            {response.schedules.length > MAX_SCHEDULES && (
              <p class="muted small workers">
                <code>quorate queue schedules</code> lists all {formatCount(response.schedules.length)} schedules.
              </p>
            )}
          </>
        )}
      </section>
      {response !== undefined && listed !== undefined && group === undefined && <Groups summary={response.summary} />}
      {counts !== undefined && listed !== undefined && (
        <div class="section-header filtered">
          <h2 tabIndex={-1}>
            {`${listed[0]!.toUpperCase()}${listed.slice(1)} jobs`}
            {group !== undefined && ` of the group ${nameText(group)}`}
          </h2>{" "}
          <span class="muted">{meaningOf(listed, counts)}</span>
          {group === undefined ? (
            <OpenForm
              label="Name of a group"
              verb="Filter"
              linkOf={(group) => linkToList(address, { state: listed, group })}
            />
          ) : (
            <a href={linkToList(address, { state: listed })}>Show all groups</a>
          )}
        </div>
      )}
      <AllFailed
        address={address}
        group={group}
        isOffered={listed === "failed" && (counts?.failed ?? 0) > 0}
        changed={changed}
      />
      {counts === undefined ? null : id !== undefined ? (
        <JobPanel
          key={`${failed} ${id}`}
          address={address}
          id={id}
          failedAt={integerOf(failed ?? "")}
          counts={counts}
          changes={changes}
          changed={changed}
          moved={() => setMoves((count) => count + 1)}
        />
      ) : (
        listed !== undefined && (
          <JobList
            key={`${listed} ${group} ${after}`}
            address={address}
            state={listed}
            group={group}
            after={after}
            changes={changes}
          />
        )
      )}
    </div>
  );
}
