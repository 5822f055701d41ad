/** The page of one queue: its counts and workers, and below them the jobs of a state, or one job. */
import { useEffect, useRef, useState } from "preact/hooks";
import { integerOf, linkTo, useQueryParam } from "../location.ts";
import { ErrorBanner, useFocus, useQuery, useSession } from "../session.tsx";
import { formatCount, fromAddress, keyName, truncate } from "../text.ts";
import { AllFailed } from "./all-failed.tsx";
import { JobPanel } from "./job.tsx";
import { JobList } from "./job-list.tsx";
import { OpenForm } from "./open-form.tsx";
import { isUnused, REFRESH_MS, readSummary, readWorkers, STATES } from "./read.ts";
import { MEANINGS, Summary } from "./summary.tsx";

export function QueuePage({ address }: { readonly address: string }) {
  const { knownQueues, isStale } = useSession();
  const [[chosen, setChosen], [after], [id], [failed]] = [
    useQueryParam("state"),
    useQueryParam("after"),
    useQueryParam("job"),
    useQueryParam("failed"),
  ];
  /** Counts the changes that were made here. The page shows each at once. */
  const [changes, setChanges] = useState(0);
  const changed = (): void => setChanges((count) => count + 1);
  const { response, error } = useQuery(
    async (client, signal) => {
      const [summary, workers] = await Promise.all([
        readSummary(client, address, signal),
        readWorkers(client, address, signal),
      ]);
      if (!isUnused(summary)) knownQueues.add(address);
      return { summary, workers };
    },
    REFRESH_MS,
    changes,
    // The counts must not be older than the list below them.
    chosen,
    id,
  );
  const counts = response?.summary.counts;
  const state = STATES.find((each) => each === chosen);
  // The state goes into the URL, so that the list does not switch when the counts change.
  useEffect(() => {
    if (counts === undefined || state !== undefined || id !== "") return;
    setChosen(counts.failed > 0 ? "failed" : (STATES.find((each) => counts[each] > 0) ?? "ready"));
  }, [counts, state, id]);
  const container = useRef<HTMLDivElement>(null);
  useFocus(container, "[tabindex='-1']");
  const name = keyName(fromAddress(address));
  return (
    <div class={isStale || error !== undefined ? "queues stale" : "queues"} ref={container}>
      <ErrorBanner error={error} />
      <section class="card panel" aria-label={name}>
        <div class="bar">
          <h2 class="path key">{name}</h2>
          <OpenForm label="Id of a job" linkOf={(job) => linkTo(`queues/${address}`, { job })} />
        </div>
        {response === undefined ? (
          error === undefined && <p class="muted">Loading …</p>
        ) : (
          <>
            <Summary summary={response.summary} shown={id === "" ? state : undefined} />
            {isUnused(response.summary) && (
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
          </>
        )}
      </section>
      {counts === undefined ? null : id !== "" ? (
        <JobPanel
          key={`${failed} ${id}`}
          address={address}
          id={id}
          failedAt={integerOf(failed)}
          hasFailedJobs={counts.failed > 0}
          changes={changes}
          changed={changed}
        />
      ) : (
        state !== undefined && (
          <>
            <div class="section-header">
              <h2 tabIndex={-1}>{`${state[0]!.toUpperCase()}${state.slice(1)} jobs`}</h2>{" "}
              <span class="muted">{MEANINGS[state]}</span>
            </div>
            {state === "failed" && <AllFailed address={address} count={counts.failed} changed={changed} />}
            <JobList key={`${state} ${after}`} address={address} state={state} after={after} changes={changes} />
          </>
        )
      )}
    </div>
  );
}
