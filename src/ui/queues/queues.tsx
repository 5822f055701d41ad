/** The "Queues" view: the job queues that have workers, or one queue. */
import { encodeUtf8 } from "../../base/bytes.ts";
import { ignorePermissionDenied, searchIntervalMs, searchLeases } from "../leased-prefixes.ts";
import { StaleBanner, useRevisions } from "../revision-picker.tsx";
import { ErrorBanner, SessionContext, useQuery, useSession, useStaleSession } from "../session.tsx";
import { fromAddress, keyName, pluralize, toAddress } from "../text.ts";
import { OpenForm } from "./open-form.tsx";
import { QueuePage } from "./queue.tsx";
import { isUnused, readSummary } from "./read.ts";
import { Summary } from "./summary.tsx";

const MAX_QUEUES = 50;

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

function Overview() {
  const session = useSession();
  const { knownQueues, isStale } = session;
  const { response, error } = useQuery(async (client, signal) => {
    const { queues, more } = await searchLeases(client, session, signal);
    for (const address of queues) knownQueues.add(address);
    const addresses = [...knownQueues].sort();
    const reads = addresses
      .slice(0, MAX_QUEUES)
      .map((address) => readSummary(client, address, signal).catch(ignorePermissionDenied));
    const summaries = (await Promise.all(reads)).filter((summary) => summary !== undefined);
    for (const { address } of summaries.filter(isUnused)) knownQueues.delete(address);
    return { summaries: summaries.filter((summary) => !isUnused(summary)), more, left: addresses.length - MAX_QUEUES };
  }, searchIntervalMs(session));
  return (
    <div class={isStale || error !== undefined ? "queues stale" : "queues"}>
      <div class="section-header">
        <h2>Job queues</h2>
        <OpenForm label="Name of a queue" linkOf={(name) => `#/queues/${toAddress(encodeUtf8(name))}`} />
      </div>
      <ErrorBanner error={error} />
      {response === undefined && error === undefined && <p class="muted">Loading …</p>}
      {response?.summaries.map((summary) => (
        <section key={summary.address} class="card panel" aria-label={keyName(fromAddress(summary.address))}>
          <h3 class="path key">
            <a href={`#/queues/${summary.address}`}>{keyName(fromAddress(summary.address))}</a>
          </h3>
          <Summary summary={summary} />
        </section>
      ))}
      {response !== undefined && (
        <p class="muted">
          {response.left > 0 && `${pluralize(response.left, "more queue")} not shown. `}
          {response.more
            ? "There are more leases than the web UI can search, so queues may be missing here."
            : response.summaries.length === 0 && "No queue has a worker."}{" "}
          The web UI finds a queue by its workers. Open any other by its name, or from its folder in Keys.
        </p>
      )}
    </div>
  );
}
