/** The "Queues" view: all job queues, or one queue. */
import { useRef } from "preact/hooks";
import { encodeUtf8 } from "../../base/bytes.ts";
import { countQueue, type FoundQueues, findQueues } from "../../concurrency/queue/inspect/queues.ts";
import { integerOf, useQueryParam } from "../location.ts";
import { StaleBanner, useRevisions } from "../revision-picker.tsx";
import { ErrorBanner, SessionContext, useQuery, useSession, useStaleSession } from "../session.tsx";
import { fromAddress, keyName, pluralize, toAddress } from "../text.ts";
import { OpenForm } from "./open-form.tsx";
import { QueuePage } from "./queue.tsx";
import { type QueueSummary, REFRESH_MS, readSummary } from "./read.ts";
import { hasWarnings, Summary, Warnings } from "./summary.tsx";

const PAGE_QUEUES = 50;
/** Before the search for queues is repeated, it pauses this many times as long as it took. */
const PAUSE_FACTOR = 50;
/** The first page of the web UI may stay open all day. */
const WARNINGS_REFRESH_MS = 30_000;
const MAX_WARNINGS = 3;

export function Queues({ address }: { readonly address: string }) {
  const { revisions, error } = useRevisions();
  const isStale = revisions?.isStale === true;
  return (
    <SessionContext.Provider value={useStaleSession(isStale)}>
      <h1 class="visually-hidden">Queues</h1>
      <ErrorBanner error={error} />
      {isStale && <StaleBanner shows="at most the jobs from before" />}
      {address === "" ? <Overview /> : <QueuePage key={address} address={address} />}
    </SessionContext.Provider>
  );
}

/** Polls the first `limit` queues. Those with warnings come first. */
function useQueues(limit: number, everyMs: number) {
  const { user, queueMemory } = useSession();
  const last = useRef<(FoundQueues & { readonly until: number }) | undefined>(undefined);
  return useQuery(
    async (client, signal) => {
      const start = performance.now();
      if (last.current === undefined || last.current.until < start) {
        const found = await findQueues(client, user, { signal });
        last.current = { ...found, until: start + PAUSE_FACTOR * (performance.now() - start) };
      }
      const { names, isComplete } = last.current;
      const addresses = [...new Set([...(isComplete ? [] : queueMemory.opened), ...names.map(toAddress)])];
      const reads = addresses.slice(0, limit).map(async (address) => {
        // No signal, because older releases of etcd cannot cancel a transaction that only reads.
        const counts = await countQueue(client, fromAddress(address), {});
        return counts === undefined ? [] : await readSummary(client, address, counts, signal);
      });
      const summaries = (await Promise.all(reads)).flat();
      summaries.sort((a, b) => +hasWarnings(b) - +hasWarnings(a) || (a.address < b.address ? -1 : 1));
      return { summaries, isComplete, left: addresses.length - limit };
    },
    everyMs,
    limit,
  );
}

function QueueCard({ summary, View }: { readonly summary: QueueSummary; readonly View: typeof Warnings }) {
  const name = keyName(fromAddress(summary.address));
  return (
    <section class="card panel" aria-label={name}>
      <h3 class="path key">
        <a href={`#/queues/${summary.address}`}>{name}</a>
      </h3>
      <View summary={summary} />
    </section>
  );
}

function Overview() {
  const { isStale } = useSession();
  const [rows, setRows] = useQueryParam("rows");
  const limit = integerOf(rows) ?? PAGE_QUEUES;
  const { response, error } = useQueues(limit, REFRESH_MS);
  return (
    <div class={isStale || error !== undefined ? "queues stale" : "queues"}>
      <div class="section-header">
        <h2>Job queues</h2>
        <OpenForm label="Name of a queue" linkOf={(name) => `#/queues/${toAddress(encodeUtf8(name))}`} />
      </div>
      <ErrorBanner error={error} />
      {response === undefined && error === undefined && <p class="muted">Loading …</p>}
      {response?.isComplete === false && (
        <p class="banner" role="status">
          Not all keys could be searched, so queues may be missing here. Open such a queue by its name, or from its
          folder in Keys.
        </p>
      )}
      {response?.summaries.map((summary) => (
        <QueueCard key={summary.address} summary={summary} View={Summary} />
      ))}
      {response?.isComplete && response.summaries.length === 0 && (
        <p class="card muted empty">No queue has a job or a worker.</p>
      )}
      {response !== undefined && response.left > 0 && (
        <p class="muted">
          {pluralize(response.left, "more queue")} not shown.{" "}
          <button type="button" onClick={() => setRows(String(limit + PAGE_QUEUES))}>
            Show more queues
          </button>
        </p>
      )}
    </div>
  );
}

/** For the first page of the web UI, which would otherwise look healthy. The Queues view shows the errors. */
export function QueueWarnings() {
  const { response, error } = useQueues(PAGE_QUEUES, WARNINGS_REFRESH_MS);
  const stuck = response?.summaries.filter(hasWarnings) ?? [];
  return stuck.length === 0 || error !== undefined ? null : (
    <div class="warnings">
      <div class="section-header">
        <h2>Job queues that need attention</h2>{" "}
        {stuck.length > MAX_WARNINGS && <a href="#/queues">{pluralize(stuck.length - MAX_WARNINGS, "more queue")}</a>}
      </div>
      <div class="queues">
        {stuck.slice(0, MAX_WARNINGS).map((summary) => (
          <QueueCard key={summary.address} summary={summary} View={Warnings} />
        ))}
      </div>
    </div>
  );
}
