/** The "Changes" view: a live feed of the latest changes, or the history since a given time. */
import { useEffect, useRef, useState } from "preact/hooks";
import { StoreError } from "../base/errors.ts";
import type { Client } from "../client/client.ts";
import type { WatchEvent } from "../client/watch.ts";
import { useChoice } from "./location.ts";
import { Old, ownRevisions, TimeField, useRevisions } from "./revision-picker.tsx";
import { type Moment, timeOf } from "./revision-times.ts";
import { persist, Trouble, useAnswer, useSession } from "./session.tsx";
import { grouped, keyName, many, short, shown, timeOfDay, toAddress } from "./text.ts";

const ROWS_MAX = 100;
/** How many revisions the view looks back at first. If it finds fewer than `ROWS_MIN` changes, it looks further. */
const LOOKS_BACK = [100, 10_000];
const ROWS_MIN = 10;
/** The timeout for loading earlier changes, because one revision may have changed a million keys. */
const PATIENCE_MS = 5_000;
/** The limit for new rows per animation frame. More would slow down the web UI. */
const FRAME_ROWS = 25;
const WATCH = { prefix: true, onlyReadable: true } as const;

interface ChangeRow extends WatchEvent {
  /**
   * `undefined` if the change happened before the watch was open. Then only the members' revision timestamps give the
   * time.
   */
  readonly time?: string | undefined;
}

export function Changes() {
  const [prefix, setPrefix] = useChoice("find");
  const [at, setAt] = useChoice("at");
  const { revisions, error } = useRevisions();
  const { moments = [], isOld = false } = revisions ?? {};
  const first = Number(at) || undefined;
  return (
    <>
      <h1 class="unseen">Changes</h1>
      <div class="tools">
        <input
          class="mono"
          placeholder="Keys that begin with …"
          aria-label="Keys that begin with"
          defaultValue={prefix}
          onChange={({ currentTarget }) => setPrefix(currentTarget.value)}
        />
        <TimeField key={at === ""} text="since" moments={moments} choose={(to) => setAt(String(to + 1))} />
        {first !== undefined && (
          <button type="button" onClick={() => setAt("")}>
            Back to now
          </button>
        )}
      </div>
      <Trouble error={error} />
      {isOld && <Old />}
      {first === undefined ? (
        <Live key={prefix} prefix={prefix} moments={moments} />
      ) : (
        <Earlier prefix={prefix} first={first} moments={moments} go={(to) => setAt(String(to))} />
      )}
    </>
  );
}

/** Reads the changes from a revision until now, or until there are more than `most`. */
async function read(client: Client, prefix: string, startRevision: number, signal: AbortSignal, most = Infinity) {
  // Even without a quorum, the member still has the history.
  const watch = client.watch(prefix, { ...WATCH, startRevision, requireLeader: false, signal });
  const { revision } = await watch.opened();
  watch.requestProgress();
  let events: readonly WatchEvent[] = [];
  for await (const batch of watch) {
    events = [...events, ...batch.events];
    if (events.length > most || batch.revision >= revision) break;
  }
  return events;
}

interface EarlierProps {
  readonly prefix: string;
  readonly first: number;
  readonly moments: readonly Moment[];
  readonly go: (to: number) => void;
}

function Earlier({ prefix, first, moments, go }: EarlierProps) {
  const ask = (client: Client, signal: AbortSignal) => read(client, prefix, first, signal, ROWS_MAX);
  const { answer, error } = useAnswer(ask, Infinity, prefix, first);
  const events = answer ?? [];
  const last = events[ROWS_MAX - 1]?.kv.modRevision;
  /** How many keys of the last revision are not shown. */
  const left = events.slice(ROWS_MAX).filter(({ kv }) => kv.modRevision === last).length;
  return (
    <>
      <p>
        <b>What has happened since {timeOf(moments, first)}</b>, from revision {grouped(first)} on. The oldest change
        stands first.
      </p>
      <Trouble error={error} />
      <Rows rows={events.slice(0, ROWS_MAX)} moments={moments} />
      {answer?.length === 0 && <p class="soft empty">Nothing has changed since.</p>}
      {left > 0 && <p class="soft">The last change also changed {many(left, "more key")}.</p>}
      {last !== undefined && events.at(-1)!.kv.modRevision > last && (
        <button type="button" onClick={() => go(last + 1)}>
          Show later changes
        </button>
      )}
    </>
  );
}

function Live({ prefix, moments }: Pick<EarlierProps, "prefix" | "moments">) {
  const { client, isEtcd, cutAt } = useSession();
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
  const isOff = isPaused || cutAt !== undefined;

  useEffect(() => {
    if (isOff) return undefined;
    const over = new AbortController();
    let waiting: WatchEvent[] = [];
    let left = 0;
    let isDrawing = false;
    /** Changes up to this revision happened before the watch was open. */
    let opened = 0;
    // There may be thousands of changes per second, so render only once per animation frame.
    const draw = (): void => {
      const now = timeOfDay(Date.now());
      const fresh = waiting
        .slice(0, FRAME_ROWS)
        .map((event) => ({ ...event, time: event.kv.modRevision > opened ? now : undefined }))
        .reverse();
      waiting = waiting.slice(FRAME_ROWS);
      isDrawing = waiting.length > 0;
      if (isDrawing) requestAnimationFrame(draw);
      setRows((rows) => [...fresh, ...rows].slice(0, ROWS_MAX));
      setDropped((count) => count + left);
      left = 0;
    };
    const showPast = async (first: number, last: number): Promise<void> => {
      const signal = AbortSignal.timeout(PATIENCE_MS);
      for (const back of LOOKS_BACK) {
        const all = await read(client, prefix, Math.max(first, last + 1 - back), signal);
        const past = all.filter(({ kv }) => kv.modRevision <= last).reverse();
        setRows((rows) => [...rows.filter(({ kv }) => kv.modRevision > last), ...past].slice(0, ROWS_MAX));
        if (past.length >= ROWS_MIN) return;
      }
    };
    const follow = async (): Promise<void> => {
      if (from.current === undefined) {
        const { first, last } = await ownRevisions(client, isEtcd, over.signal);
        from.current = last + 1;
        setRows([]);
        showPast(first, last).catch(() => {});
      }
      const watch = client.watch(prefix, { ...WATCH, startRevision: from.current, signal: over.signal });
      opened = (await watch.opened()).revision;
      setError(undefined);
      setOpen(true);
      for await (const { events, revision } of watch) {
        from.current = revision + 1;
        waiting = [...waiting, ...events];
        setCount((before) => before + events.filter(({ kv }) => kv.modRevision > opened).length);
        const missed = waiting.splice(0, waiting.length - ROWS_MAX);
        left += missed.filter(({ kv }) => kv.modRevision > opened).length;
        if (!isDrawing) requestAnimationFrame(draw);
        isDrawing = true;
      }
    };
    const tell = (reason: Error): void => {
      // Changes that the view has missed were compacted.
      if (StoreError.is(reason, "COMPACTED")) from.current = undefined;
      setError(reason);
    };
    void persist(follow, over.signal, tell);
    return () => {
      over.abort();
      setOpen(false);
      setError(undefined);
    };
  }, [client, isOff]);
  return (
    <>
      <p>
        <button type="button" aria-pressed={isPaused} onClick={() => setPaused(!isPaused)}>
          {isPaused ? "Go on" : "Pause"}
        </button>{" "}
        <span class="soft">
          {isPaused ? "paused" : isOpen ? "live" : "connecting …"}
          {dropped > 0 && `, ${many(dropped, "change")} came too fast to show`}
        </span>{" "}
        {isOpen && (
          <span class="soft">
            ({many(count, "change")} since {since})
          </span>
        )}
      </p>
      <Trouble error={error} />
      <Rows rows={rows} moments={moments} />
      {rows.length === ROWS_MAX && <p class="soft">The page keeps the last {ROWS_MAX} changes.</p>}
      {rows.length === 0 && isOpen && (
        <p class="soft empty">Changes appear here as they happen. To see older ones, choose a time.</p>
      )}
    </>
  );
}

function Rows({ rows, moments }: { readonly rows: readonly ChangeRow[]; readonly moments: readonly Moment[] }) {
  const { isHushed } = useSession();
  return (
    <table class="sheet rows feed">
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
            <td class="soft">{time ?? timeOf(moments, kv.modRevision)}</td>
            <td>
              <span class={`chip ${type}`}>
                {type === "put" ? (kv.version === 1 ? "created" : "put") : expired ? "lease ended" : "deleted"}
              </span>
            </td>
            <td>
              <a class="key" href={`#/keys/${toAddress(kv.key)}`}>
                {keyName(kv.key)}
              </a>
            </td>
            <td class="wide mono">
              <span class="clip">
                {type === "delete" ? "" : isHushed ? "••••••••" : short(shown(kv.key, kv.value).text)}
              </span>
            </td>
          </tr>
        ))}
      </tbody>
    </table>
  );
}
