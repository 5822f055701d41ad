/** The "Changes" view: a live feed of the latest changes, or the history since a given time. */
import { useEffect, useRef, useState } from "preact/hooks";
import { StoreError } from "../base/errors.ts";
import type { Client } from "../client/client.ts";
import type { WatchEvent } from "../client/watch.ts";
import { useQueryParam } from "./location.ts";
import { ownRevisions, StaleBanner, TimeField, useRevisions } from "./revision-picker.tsx";
import { type RevisionSample, timeOf } from "./revision-times.ts";
import { ErrorBanner, retryUntilDone, useQuery, useSession } from "./session.tsx";
import { displayValue, formatCount, keyName, pluralize, timeOfDay, toAddress, truncate } from "./text.ts";

const MAX_ROWS = 100;
/** How many revisions the view looks back at first. If it finds fewer than `MIN_ROWS` changes, it looks further. */
const LOOKBACK_REVISIONS = [100, 10_000];
const MIN_ROWS = 10;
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
  const [at, setAt] = useQueryParam("at");
  const { revisions, error } = useRevisions();
  const { samples = [], isStale = false } = revisions ?? {};
  const first = Number(at) || undefined;
  return (
    <>
      <h1 class="visually-hidden">Changes</h1>
      <div class="toolbar">
        <input
          class="mono"
          placeholder="Key prefix …"
          aria-label="Key prefix"
          defaultValue={prefix}
          onChange={({ currentTarget }) => setPrefix(currentTarget.value)}
        />
        <TimeField
          text="since"
          revisions={revisions}
          chosen={first && first - 1}
          choose={(to) => setAt(to === undefined ? "" : String(to + 1))}
        />
        {first !== undefined && (
          <button type="button" onClick={() => setAt("")}>
            Back to now
          </button>
        )}
      </div>
      <ErrorBanner error={error} />
      {isStale && <StaleBanner />}
      {first === undefined ? (
        <LiveChanges key={prefix} prefix={prefix} samples={samples} />
      ) : (
        <PastChanges
          key={`${first} ${prefix}`}
          prefix={prefix}
          first={first}
          samples={samples}
          go={(to) => setAt(String(to))}
        />
      )}
    </>
  );
}

/** Reads the changes from a revision until now, or until a later revision follows the first `maxEvents` changes. */
async function read(client: Client, prefix: string, startRevision: number, signal: AbortSignal, maxEvents = Infinity) {
  // Even without a quorum, the member still has the history.
  const watch = client.watch(prefix, { ...WATCH, startRevision, requireLeader: false, signal });
  const { revision } = await watch.opened();
  watch.requestProgress();
  let events: readonly WatchEvent[] = [];
  for await (const batch of watch) {
    events = [...events, ...batch.events];
    const hasLater = events.length > maxEvents && events.at(-1)!.kv.modRevision > events[maxEvents - 1]!.kv.modRevision;
    if (hasLater || batch.revision >= revision) break;
  }
  return events;
}

interface PastChangesProps {
  readonly prefix: string;
  readonly first: number;
  readonly samples: readonly RevisionSample[];
  readonly go: (to: number) => void;
}

function PastChanges({ prefix, first, samples, go }: PastChangesProps) {
  const load = (client: Client, signal: AbortSignal) => read(client, prefix, first, signal, MAX_ROWS);
  const { response, error } = useQuery(load, Infinity, prefix, first);
  const events = response ?? [];
  const last = events[MAX_ROWS - 1]?.kv.modRevision;
  /** How many keys of the last revision are not shown. */
  const left = events.slice(MAX_ROWS).filter(({ kv }) => kv.modRevision === last).length;
  return (
    <>
      <p>
        <b>Changes since {timeOf(samples, first)}</b>, from revision {formatCount(first)}, oldest first.
      </p>
      <ErrorBanner error={error} />
      <Rows rows={events.slice(0, MAX_ROWS)} samples={samples} />
      {response?.length === 0 && <p class="muted empty">No changes since then.</p>}
      {left > 0 && <p class="muted">The last revision also changed {pluralize(left, "more key")}.</p>}
      {last !== undefined && events.at(-1)!.kv.modRevision > last && (
        <button type="button" onClick={() => go(last + 1)}>
          Show later changes
        </button>
      )}
    </>
  );
}

function LiveChanges({ prefix, samples }: Pick<PastChangesProps, "prefix" | "samples">) {
  const { client, isEtcd, disconnectedAt } = useSession();
  const [rows, setRows] = useState<readonly ChangeRow[]>([]);
  const [dropped, setDropped] = useState(0);
  /** The number of changes since the view was opened, and when that was. */
  const [count, setCount] = useState(0);
  const [since] = useState(() => timeOfDay(Date.now()));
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
      const signal = AbortSignal.timeout(HISTORY_TIMEOUT_MS);
      for (const back of LOOKBACK_REVISIONS) {
        const all = await read(client, prefix, Math.max(first, last + 1 - back), signal);
        const past = all.filter(({ kv }) => kv.modRevision <= last).reverse();
        setRows((rows) => [...rows.filter(({ kv }) => kv.modRevision > last), ...past].slice(0, MAX_ROWS));
        if (past.length >= MIN_ROWS) return;
      }
    };
    const follow = async (): Promise<void> => {
      if (from.current === undefined) {
        const { first, last } = await ownRevisions(client, isEtcd, unmounted.signal);
        from.current = last + 1;
        setRows([]);
        showPast(first, last).catch(() => {});
      }
      const watch = client.watch(prefix, { ...WATCH, startRevision: from.current, signal: unmounted.signal });
      opened = (await watch.opened()).revision;
      setError(undefined);
      setOpen(true);
      for await (const { events, revision } of watch) {
        from.current = revision + 1;
        waiting = [...waiting, ...events];
        setCount((before) => before + events.filter(({ kv }) => kv.modRevision > opened).length);
        const missed = waiting.splice(0, waiting.length - MAX_ROWS);
        left += missed.filter(({ kv }) => kv.modRevision > opened).length;
        if (!isDrawing) requestAnimationFrame(draw);
        isDrawing = true;
      }
    };
    const onError = (reason: Error): void => {
      // Changes that the view has missed were compacted.
      if (StoreError.is(reason, "COMPACTED")) from.current = undefined;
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
          {isPaused ? "paused" : isOpen ? "live" : "connecting …"}
          {dropped > 0 && `, ${pluralize(dropped, "change")} skipped (too fast to show)`}
        </span>{" "}
        {isOpen && (
          <span class="muted">
            ({pluralize(count, "change")} since {since})
          </span>
        )}
      </p>
      <ErrorBanner error={error} />
      <Rows rows={rows} samples={samples} />
      {rows.length === MAX_ROWS && <p class="muted">This view keeps the last {MAX_ROWS} changes.</p>}
      {rows.length === 0 && isOpen && (
        <p class="muted empty">Changes appear here as they happen. To see older ones, choose a time.</p>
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
                {type === "delete" ? "" : isMasked ? "••••••••" : truncate(displayValue(kv.key, kv.value).text)}
              </span>
            </td>
          </tr>
        ))}
      </tbody>
    </table>
  );
}
