/** The "Changes" view: a live feed of the latest changes, or the history since a time or up to a revision. */
import { useEffect, useRef, useState } from "preact/hooks";
import { StoreError } from "../base/errors.ts";
import type { Client } from "../client/client.ts";
import type { WatchEvent } from "../client/watch.ts";
import { integerOf, linkTo, useQueryParam } from "./location.ts";
import { latestChanges, readChanges, uncompacted } from "./past-changes.ts";
import { ownRevisions, StaleBanner, TimeField, useRevisions } from "./revision-picker.tsx";
import { type RevisionSample, timeOf } from "./revision-times.ts";
import { MASK } from "./secrets.ts";
import { ErrorBanner, retryUntilDone, useQuery, useSession, useUnmounted } from "./session.tsx";
import { displayValue, formatCount, keyName, pluralize, timeOfDay, toAddress, truncate } from "./text.ts";

const MAX_ROWS = 100;
/** A click shows this many more keys of a list's last revision. */
const MORE_ROWS = 1_000;
/** The timeout for loading earlier changes, because one revision may have changed a million keys. */
const HISTORY_TIMEOUT_MS = 5_000;
/** The limit for new rows per animation frame. More would slow down the web UI. */
const MAX_ROWS_PER_FRAME = 25;
const WATCH = { prefix: true, onlyReadable: true } as const;

interface ChangeRow extends WatchEvent {
  /**
   * `undefined` if the change happened before the watch was open. Then only the members' revision timestamps give the
   * time.
   */
  readonly time?: string | undefined;
}

export function Changes() {
  const [prefix, setPrefix] = useQueryParam("find");
  const [at] = useQueryParam("at");
  const until = integerOf(useQueryParam("until")[0]);
  const { revisions, error } = useRevisions(prefix);
  const { samples = [], isStale = false } = revisions ?? {};
  const first = integerOf(at);
  const go = (to?: number): void => location.replace(linkTo("changes", { find: prefix, at: to?.toString() }));
  return (
    <>
      <h1 class="visually-hidden">Changes</h1>
      <div class="toolbar">
        <input
          class="mono"
          placeholder="Key prefix …"
          aria-label="Key prefix"
          value={prefix}
          onInput={({ currentTarget }) => setPrefix(currentTarget.value)}
        />
        <TimeField
          text="since"
          revisions={revisions}
          chosen={first && first - 1}
          choose={(to) => go(to === undefined ? undefined : to + 1)}
        />
        {(first ?? until) !== undefined && (
          <button type="button" onClick={() => go()}>
            Back to now
          </button>
        )}
      </div>
      <ErrorBanner error={error} />
      {isStale && <StaleBanner />}
      {first !== undefined ? (
        <LaterChanges key={`${first} ${prefix}`} prefix={prefix} first={first} samples={samples} go={go} />
      ) : until !== undefined ? (
        <OlderChanges key={`${until} ${prefix}`} prefix={prefix} last={until} samples={samples} />
      ) : (
        <LiveChanges key={prefix} prefix={prefix} samples={samples} isStale={isStale} />
      )}
    </>
  );
}

interface ListProps {
  readonly prefix: string;
  readonly samples: readonly RevisionSample[];
}

/** The first changes, and on request all others of the last revision among them. */
function PastRows({ events, samples }: Pick<ListProps, "samples"> & { readonly events: readonly WatchEvent[] }) {
  const [rows, setRows] = useQueryParam("rows");
  const last = events[MAX_ROWS - 1]?.kv.modRevision;
  const all = events.filter(({ kv }, i) => i < MAX_ROWS || kv.modRevision === last);
  const shown = Math.max(MAX_ROWS, integerOf(rows) ?? 0);
  const left = all.length - shown;
  return (
    <>
      <Rows rows={all.slice(0, shown)} samples={samples} />
      {left > 0 && (
        <p class="muted">
          The last revision also changed {pluralize(left, "more key")}.{" "}
          <button type="button" onClick={() => setRows(String(shown + MORE_ROWS))}>
            Show {pluralize(Math.min(left, MORE_ROWS), "more key")}
          </button>
        </p>
      )}
    </>
  );
}

function LaterChanges({ prefix, first, samples, go }: ListProps & { first: number; go: (to: number) => void }) {
  const [refreshes, setRefreshes] = useState(0);
  const load = (client: Client, signal: AbortSignal) =>
    uncompacted(first, async (from) => ({
      ...(await readChanges(client, prefix, { ...WATCH, first: from, maxEvents: MAX_ROWS, signal })),
      from,
      time: timeOfDay(Date.now()),
    }));
  const { response, error } = useQuery(load, Infinity, refreshes);
  const { events = [], from = first } = response ?? {};
  const last = events[MAX_ROWS - 1]?.kv.modRevision;
  return (
    <>
      <p>
        <b>Changes since {timeOf(samples, from)}</b>, from revision {formatCount(from)}, oldest first.
        {from > first && " Older changes were compacted."}
      </p>
      <ErrorBanner error={error} />
      <PastRows events={events} samples={samples} />
      {response?.events.length === 0 && <p class="muted empty">No changes since then.</p>}
      {last !== undefined && events.at(-1)!.kv.modRevision > last ? (
        <p class="muted">
          The list ends at revision {formatCount(last)}.{" "}
          <button type="button" onClick={() => go(last + 1)}>
            Show later changes
          </button>
        </p>
      ) : (
        response !== undefined && (
          <p class="muted">
            The list ends at revision {formatCount(response.revision)}, the newest at {response.time}.{" "}
            <button type="button" onClick={() => setRefreshes(refreshes + 1)}>
              Refresh
            </button>
          </p>
        )
      )}
    </>
  );
}

/** Where a list with the newest change first ends. */
interface ListEnd {
  /** The list lacks changes up to this revision. */
  readonly until: number;
  /** The oldest revision that the store has. */
  readonly first: number;
}

function OlderLink({ prefix, until, first }: ListEnd & { readonly prefix: string }) {
  // Revision 1 is the empty store.
  if (until < Math.max(first, 2))
    return <p class="muted">{first > 1 ? "Older changes were compacted." : "There are no older changes."}</p>;
  return (
    <p class="muted">
      Changes up to revision {formatCount(until)} are left out.{" "}
      <a href={linkTo("changes", { find: prefix, until: String(until) })}>Show older changes</a>
    </p>
  );
}

function OlderChanges({ prefix, last, samples }: ListProps & { readonly last: number }) {
  const { isEtcd } = useSession();
  const { response, error } = useQuery(async (client, signal) => {
    const { first } = await ownRevisions(client, isEtcd, prefix, signal);
    let found = { events: [] as readonly WatchEvent[], from: last + 1 };
    for await (found of latestChanges(client, prefix, { first, last, count: MAX_ROWS, signal }));
    const { events, from } = found;
    return { events, first, until: (events.length > MAX_ROWS ? events[MAX_ROWS - 1]!.kv.modRevision : from) - 1 };
  }, Infinity);
  const events = response?.events ?? [];
  return (
    <>
      <p>
        <b>Changes up to revision {formatCount(last)}</b>, newest first.
      </p>
      <ErrorBanner error={error} />
      <PastRows events={events} samples={samples} />
      {response !== undefined && <OlderLink prefix={prefix} until={response.until} first={response.first} />}
    </>
  );
}

function LiveChanges({ prefix, samples, isStale }: ListProps & { readonly isStale: boolean }) {
  const { client, isEtcd, disconnectedAt, isOutdated } = useSession();
  /** `undefined` while the earlier changes are loading. */
  const [end, setEnd] = useState<ListEnd>();
  const closed = useUnmounted();
  const [rows, setRows] = useState<readonly ChangeRow[]>([]);
  const [dropped, setDropped] = useState(0);
  /** The number of changes since the view was opened, and when that was. */
  const [count, setCount] = useState(0);
  const [since, setSince] = useState(() => timeOfDay(Date.now()));
  const [isPaused, setPaused] = useState(false);
  /** A member has accepted the watch, so no change from now on is missed. */
  const [isOpen, setOpen] = useState(false);
  const [error, setError] = useState<Error>();
  /**
   * The view has seen all changes before this revision. While it is hidden, paused or disconnected, it has no watch.
   */
  const from = useRef<number | undefined>(undefined);
  const isOff = isPaused || disconnectedAt !== undefined;

  useEffect(() => {
    if (isOff) return undefined;
    const unmounted = new AbortController();
    let waiting: WatchEvent[] = [];
    let left = 0;
    let isDrawing = false;
    /** Changes up to this revision happened before the watch was open. */
    let opened = 0;
    // There may be thousands of changes per second, so render only once per animation frame.
    const draw = (): void => {
      const now = timeOfDay(Date.now());
      const fresh = waiting
        .slice(0, MAX_ROWS_PER_FRAME)
        .map((event) => ({ ...event, time: event.kv.modRevision > opened ? now : undefined }))
        .reverse();
      waiting = waiting.slice(MAX_ROWS_PER_FRAME);
      isDrawing = waiting.length > 0;
      if (isDrawing) requestAnimationFrame(draw);
      setRows((rows) => [...fresh, ...rows].slice(0, MAX_ROWS));
      setDropped((count) => count + left);
      left = 0;
    };
    const showPast = async (first: number, last: number): Promise<void> => {
      const signal = AbortSignal.any([closed, AbortSignal.timeout(HISTORY_TIMEOUT_MS)]);
      let until = last;
      try {
        for await (const { events, from } of latestChanges(client, prefix, { first, last, count: MAX_ROWS, signal })) {
          setRows((rows) =>
            rows
              .filter(({ kv }) => kv.modRevision > last)
              .concat(events)
              .slice(0, MAX_ROWS),
          );
          until = from - 1;
        }
      } catch {
        // The link below the list tries again without this timeout, and shows the error.
      }
      setEnd({ until, first });
    };
    const follow = async (): Promise<void> => {
      if (from.current === undefined) {
        const { first, last } = await ownRevisions(client, isEtcd, prefix, unmounted.signal);
        from.current = last + 1;
        setRows([]);
        setEnd(undefined);
        setCount(0);
        setDropped(0);
        setSince(timeOfDay(Date.now()));
        void showPast(first, last);
      }
      const watch = client.watch(prefix, { ...WATCH, startRevision: from.current, signal: unmounted.signal });
      opened = (await watch.opened()).revision;
      setError(undefined);
      setOpen(true);
      for await (const { events, revision } of watch) {
        from.current = revision + 1;
        waiting = [...waiting, ...events];
        setCount((before) => before + events.length);
        left += waiting.splice(0, waiting.length - MAX_ROWS).length;
        if (!isDrawing) requestAnimationFrame(draw);
        isDrawing = true;
      }
    };
    const onError = (reason: Error): void => {
      // Changes that the view has missed were compacted.
      if (StoreError.is(reason, "COMPACTED")) from.current = undefined;
      setOpen(false);
      setError(reason);
    };
    void retryUntilDone(follow, unmounted.signal, onError);
    return () => {
      unmounted.abort();
      setOpen(false);
      setError(undefined);
    };
  }, [client, isOff]);
  return (
    <>
      <p>
        <button type="button" aria-pressed={isPaused} onClick={() => setPaused(!isPaused)}>
          {isPaused ? "Resume" : "Pause"}
        </button>{" "}
        <span class="muted">
          {isPaused ? "paused" : isOutdated || isStale ? "stale" : isOpen ? "live" : "connecting …"}
          {dropped > 0 && `, ${pluralize(dropped, "change")} skipped (too fast to show)`}
        </span>{" "}
        {isOpen && (
          <span class="muted">
            ({pluralize(count, "new change")} since {since})
          </span>
        )}
      </p>
      <ErrorBanner error={error} />
      <Rows rows={rows} samples={samples} />
      {rows.length === 0 && isOpen && (
        <p class="muted empty">Changes appear here as they happen. To see older ones, choose a time.</p>
      )}
      {rows.length === MAX_ROWS && <p class="muted">This view keeps the last {MAX_ROWS} changes.</p>}
      {end !== undefined ? (
        // A full list may have only a part of its last revision.
        <OlderLink prefix={prefix} first={end.first} until={rows[MAX_ROWS - 1]?.kv.modRevision ?? end.until} />
      ) : (
        isOpen && <p class="muted">Loading earlier changes …</p>
      )}
    </>
  );
}

function Rows({ rows, samples }: { readonly rows: readonly ChangeRow[]; readonly samples: readonly RevisionSample[] }) {
  const { isMasked } = useSession();
  return (
    <table class="card rows feed">
      <thead>
        <tr>
          <th>time</th>
          <th>change</th>
          <th>key</th>
          <th class="wide">value</th>
        </tr>
      </thead>
      <tbody>
        {rows.map(({ time, type, kv, expired }) => (
          <tr key={`${kv.modRevision} ${toAddress(kv.key)}`}>
            <td class="muted">{time ?? timeOf(samples, kv.modRevision)}</td>
            <td>
              <span class={`chip ${type}`}>
                {type === "put" ? (kv.version === 1 ? "created" : "put") : expired ? "lease expired" : "deleted"}
              </span>
            </td>
            <td>
              {/* A deleted key has its last value in the revision before. */}
              <a class="key" href={`#/keys/${toAddress(kv.key)}?at=${kv.modRevision - Number(type === "delete")}`}>
                {keyName(kv.key)}
              </a>
            </td>
            <td class="wide mono">
              <span class="truncate">
                {type === "delete" ? "" : isMasked ? MASK : truncate(displayValue(kv.key, kv.value).text)}
              </span>
            </td>
          </tr>
        ))}
      </tbody>
    </table>
  );
}
