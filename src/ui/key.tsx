/** The key panel: a key's value and its history. */
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { StoreError } from "../base/errors.ts";
import type { Client } from "../client/client.ts";
import type { StoredKeyValue } from "../client/kv.ts";
import { compare, op } from "../client/txn.ts";
import type { WatchEvent } from "../client/watch.ts";
import { Difference } from "./diff.tsx";
import { draftOf, Editor, isLeased, useDraft } from "./editor.tsx";
import { getCommand } from "./get-command.ts";
import { Command } from "./health-issues.tsx";
import type { Revisions } from "./revision-picker.tsx";
import { type RevisionSample, timeOf } from "./revision-times.ts";
import { ErrorBanner, isRefusal, retryUntilDone, useFocus, useSession } from "./session.tsx";
import {
  bytes,
  displayValue,
  formatCount,
  hex,
  keyName,
  MAX_SHOWN_BYTES,
  pluralize,
  readable,
  toAddress,
} from "./text.ts";

/** The view loads and renders this many versions at first, and this many more per click. */
const VERSIONS_PER_PAGE = 10;
/** While the view watches a key, it keeps at most this many versions. */
const MAX_VERSIONS = 100;
/** The view shows at most this many characters of a value. */
const MAX_SHOWN_CHARS = 65_536;

interface KeyDetails {
  /** `undefined`: the key does not exist. */
  readonly kv: StoredKeyValue | undefined;
  /** Newest first. */
  readonly history: readonly WatchEvent[];
  /** Reads older versions. */
  readonly more: () => Promise<void>;
}

interface ReadContext {
  readonly isEtcd: boolean;
  /** The member has no leader, so only serializable reads work. */
  readonly serializable: boolean;
  readonly signal: AbortSignal;
}

/** Reads the key and its recent history, and then watches the key. */
async function watchKey(client: Client, key: Uint8Array, reading: ReadContext, notify: (known: KeyDetails) => void) {
  const { isEtcd, serializable, signal } = reading;
  const { header, kvs } = await client.get(key, { serializable, signal });
  let [kv] = kvs;
  let history: readonly WatchEvent[] = [];
  const more = async (newest = history.at(-1)?.prevKv): Promise<void> => {
    const older = await versionsOf(client, newest, reading);
    history = [...history, ...older];
    notify({ kv, history, more });
  };
  notify({ kv, history, more });
  let startRevision = 1;
  // A watch from a past revision reads all versions of the key, and on a real etcd all changes of all keys.
  if (isEtcd || (kv?.version ?? 0) > VERSIONS_PER_PAGE) {
    await more(kv);
    startRevision = header.revision + 1;
  } else {
    const deletion = await deletionOf(client, key, header.revision, reading);
    if (deletion?.prevKv !== undefined && deletion.prevKv.version > VERSIONS_PER_PAGE) {
      await more(kv);
      history = [...history, deletion];
      await more();
      startRevision = header.revision + 1;
    }
  }
  for (;;) {
    try {
      const options = { startRevision, prevKv: true, requireLeader: !serializable, signal };
      for await (const { events } of client.watch(key, options)) {
        history = [...[...events].reverse(), ...history].slice(0, MAX_VERSIONS);
        const [newest] = history;
        if (newest !== undefined && newest.kv.modRevision >= (kv?.modRevision ?? 0)) {
          kv = newest.type === "put" ? newest.kv : undefined;
        }
        notify({ kv, history, more });
      }
      return;
    } catch (error) {
      if (!StoreError.is(error, "COMPACTED")) throw error;
      startRevision = Number(error.details.compactRevision) + 1;
    }
  }
}

/**
 * The last deletion of a key, up to revision `last`. The watch filters out puts, so the member does not send all
 * earlier versions.
 */
async function deletionOf(client: Client, key: Uint8Array, last: number, { serializable, signal }: ReadContext) {
  let deletion: WatchEvent | undefined;
  for (let startRevision = 1; ;) {
    try {
      const watch = client.watch(key, {
        startRevision,
        noPut: true,
        prevKv: true,
        requireLeader: !serializable,
        signal,
      });
      await watch.opened();
      watch.requestProgress();
      for await (const { events, revision } of watch) {
        deletion = events.findLast(({ kv }) => kv.modRevision <= last) ?? deletion;
        if (revision >= last) return deletion;
      }
      return deletion;
    } catch (error) {
      if (!StoreError.is(error, "COMPACTED")) throw error;
      startRevision = Number(error.details.compactRevision) + 1;
    }
  }
}

/** Reads the next older versions of a key one by one, at most back to its creation. */
async function versionsOf(client: Client, newest: StoredKeyValue | undefined, { serializable, signal }: ReadContext) {
  const events: WatchEvent[] = [];
  for (let kv = newest; kv !== undefined && events.length < VERSIONS_PER_PAGE;) {
    let prevKv: StoredKeyValue | undefined;
    if (kv.version > 1) {
      try {
        [prevKv] = (await client.get(kv.key, { revision: kv.modRevision - 1, serializable, signal })).kvs;
      } catch (error) {
        if (!StoreError.is(error, "COMPACTED")) throw error;
      }
    }
    events.push({ type: "put", kv, ...(prevKv === undefined ? {} : { prevKv }) });
    kv = prevKv;
  }
  return events;
}

/**
 * Compare-and-swap: writes the value, or deletes the key if `value` is `undefined`. Returns the revision, or
 * `undefined` if the key has changed since `seen`.
 */
async function save(client: Client, key: Uint8Array, seen: number, value: Uint8Array | string | undefined) {
  const change = value === undefined ? op.delete(key) : op.put(key, value, seen === 0 ? {} : { ignoreLease: true });
  const { succeeded, header } = await client
    .txn()
    .if(compare.modRevision(key, "=", seen))
    .then(change)
    .commit();
  return succeeded ? header.revision : undefined;
}

/**
 * A restored value keeps the lease that its key has now. If the key has none, a value that had a lease would never
 * expire.
 */
function isRestorable(version: StoredKeyValue, newest: StoredKeyValue | undefined): boolean {
  return version.lease === 0n || isLeased(newest);
}

interface RestoreProps {
  readonly version: StoredKeyValue;
  readonly newest: StoredKeyValue | undefined;
  readonly restore: (value: Uint8Array) => void;
  readonly class?: string;
}

function Restore({ version, newest, restore, class: className }: RestoreProps) {
  if (version.modRevision === newest?.modRevision) return null;
  if (!isRestorable(version, newest)) return <span class="muted">had a lease, cannot be restored</span>;
  return (
    <button type="button" class={className} onClick={() => restore(version.value)}>
      Restore
    </button>
  );
}

interface KeyViewProps {
  readonly name: Uint8Array;
  readonly past: number | undefined;
  readonly revisions: Revisions | undefined;
  /** Called with the revision of each change that is made here. */
  readonly changed: (revision: number) => void;
  /** Called with a message after a write, if the view shows a past revision. */
  readonly restored: (what: string) => void;
}

export function KeyView({ name: key, past, revisions, changed, restored }: KeyViewProps) {
  const { samples = [], ownCommand = "quorate" } = revisions ?? {};
  const { client, mayWrite, isStale, isMasked, isEtcd, endpoints } = useSession();
  const [known, setKnown] = useState<KeyDetails>();
  const [old, setOld] = useState<{ readonly kv: StoredKeyValue | undefined }>();
  const [error, setError] = useState<Error>();
  /** The error from reading the key. The view keeps retrying. */
  const [readError, setReadError] = useState<Error>();
  const [isWriting, setWriting] = useState(false);
  /** The error from reading the past revision. */
  const [pastError, setPastError] = useState<Error>();
  /** The user is asked to confirm a delete, and saw this mod revision. "conflict": the key has changed since. */
  const [deleting, setDeleting] = useState<number | "conflict">();
  const [reveals, setReveals] = useState(false);
  const [form, setForm] = useState<"text" | "bytes">("text");
  const [draft, setDraft] = useDraft(toAddress(key));
  const container = useRef<HTMLDivElement>(null);
  useFocus(container, "textarea, [aria-label=Value] .bar > button");

  useEffect(() => {
    const unmounted = new AbortController();
    const notify = (now: KeyDetails): void => {
      setKnown(now);
      setReadError(undefined);
    };
    const reading = { isEtcd, serializable: isStale, signal: unmounted.signal };
    void retryUntilDone(() => watchKey(client, key, reading, notify), unmounted.signal, setReadError);
    return () => unmounted.abort();
  }, [client, isStale]);
  useEffect(() => {
    const unmounted = new AbortController();
    const { signal } = unmounted;
    setOld(undefined);
    setPastError(undefined);
    const read = async (): Promise<void> => {
      const { kvs } = await client.get(key, { revision: past, serializable: isStale, signal });
      setOld({ kv: kvs[0] });
      setPastError(undefined);
    };
    if (past !== undefined) void retryUntilDone(read, signal, setPastError);
    return () => unmounted.abort();
  }, [client, past, isStale]);

  const newest = known?.kv;
  const kv = past === undefined ? newest : old?.kv;
  const mayEdit = mayWrite(key);
  // An error of a write ends when the user closes the editor or the question, or resolves the conflict.
  useLayoutEffect(() => setError(undefined), [draft?.seen, deleting, past]);
  useLayoutEffect(() => setDeleting(undefined), [newest === undefined, draft === undefined, past]);
  /** Returns `undefined` after an error. */
  const write = async (value: Uint8Array | string | undefined, seen: number, what: string) => {
    // On a slow connection, users click twice.
    if (isWriting) return undefined;
    setWriting(true);
    setError(undefined);
    try {
      const revision = await save(client, key, seen, value);
      if (revision === undefined) return "conflict";
      changed(revision);
      if (past !== undefined) restored(what);
      return "written";
    } catch (reason) {
      setError(reason as Error);
      return undefined;
    } finally {
      setWriting(false);
    }
  };
  const restore = async (value: Uint8Array): Promise<void> => {
    if ((await write(value, newest?.modRevision ?? 0, "Value restored")) === "conflict")
      setError(new Error("Conflict: another client changed this key. Nothing was restored."));
  };
  const remove = async (seen: number): Promise<void> => {
    const result = await write(undefined, seen, "Key deleted");
    if (result !== undefined) setDeleting(result === "conflict" ? result : undefined);
  };
  const shownError = readError ?? pastError ?? error;
  if (known === undefined || isRefusal(readError) || (past !== undefined && old === undefined)) {
    return (
      <div class="panel">
        <Title value={key} />
        <ErrorBanner error={shownError} />
        {shownError === undefined && <p class="muted">Loading …</p>}
      </div>
    );
  }
  const command = getCommand(ownCommand, key, endpoints);
  return (
    <div class="panel" ref={container}>
      <Title value={key} />
      <KeyMetadata name={key} kv={kv} past={past} samples={samples} />
      {kv !== undefined && past === undefined && command !== undefined && (
        <details class="muted">
          <summary>CLI command</summary>
          <Command text={command} />
        </details>
      )}
      <ErrorBanner error={shownError} />
      <div class="columns">
        <section aria-label="Value">
          <div class="bar">
            <h2>Value</h2>
            {draft === undefined && kv !== undefined && (
              <div class="toggle-group" role="group" aria-label="Show the value as">
                {(["text", "bytes"] as const).map((each) => (
                  <button key={each} type="button" aria-pressed={form === each} onClick={() => setForm(each)}>
                    {each === "text" ? "Text" : "Bytes"}
                  </button>
                ))}
              </div>
            )}
            {draft === undefined && mayEdit && past === undefined && (
              <button
                type="button"
                class={newest === undefined ? "primary" : ""}
                disabled={isMasked}
                onClick={() => setDraft(draftOf(newest))}
              >
                {newest === undefined ? "Create" : "Edit"}
              </button>
            )}
            {draft === undefined && mayEdit && past === undefined && newest !== undefined && deleting === undefined && (
              <button type="button" onClick={() => setDeleting(newest.modRevision)}>
                Delete
              </button>
            )}
            {mayEdit && past !== undefined && kv !== undefined && (
              <Restore version={kv} newest={newest} restore={restore} />
            )}
          </div>
          {typeof deleting === "number" && newest !== undefined && (
            <p class="banner" role="status">
              Applications will no longer find this key.{" "}
              {newest.lease === 0n
                ? "You can restore it until its history is compacted."
                : "It has a lease, so it cannot be restored."}{" "}
              <button type="button" onClick={() => remove(deleting)}>
                Delete this key
              </button>
              <button type="button" onClick={() => setDeleting(undefined)}>
                Cancel
              </button>
            </p>
          )}
          {deleting === "conflict" && newest !== undefined && (
            <div class="banner" role="alert">
              <p>Conflict: another client changed this key. Nothing was deleted.</p>
              <button type="button" onClick={() => setDeleting(undefined)}>
                Cancel
              </button>
              <button type="button" onClick={() => remove(newest.modRevision)}>
                Delete anyway
              </button>
            </div>
          )}
          {draft !== undefined ? (
            <Editor
              draft={draft}
              newest={newest}
              hasExpired={known.history[0]?.expired === true}
              isWriting={isWriting}
              change={setDraft}
              save={async (seen, value) => {
                const result = await write(value, seen, "Value saved");
                if (result === "written") setDraft(undefined);
                else if (result === "conflict") setError(new Error("The key has just changed. Nothing was saved."));
              }}
            />
          ) : (
            <Value
              kv={kv}
              form={form}
              reveals={reveals && !isMasked}
              isMasked={isMasked}
              toggle={() => setReveals(!reveals)}
            />
          )}
        </section>
        <section aria-label="History">
          <div class="bar">
            <h2>History</h2>
          </div>
          <History
            known={known}
            samples={samples}
            reveals={reveals && !isMasked}
            restore={mayEdit ? restore : undefined}
            notify={setError}
          />
        </section>
      </div>
    </div>
  );
}

export function Title({ value }: { readonly value: Uint8Array }) {
  const text = keyName(value);
  const slash = text.lastIndexOf("/", text.length - 2) + 1;
  return (
    <h2 class="path key">
      <span>{text.slice(0, slash)}</span>
      {text.slice(slash)}
    </h2>
  );
}

interface KeyMetadataProps extends Pick<KeyViewProps, "name" | "past"> {
  readonly samples: readonly RevisionSample[];
  readonly kv: StoredKeyValue | undefined;
}

function KeyMetadata({ name, kv, past, samples }: KeyMetadataProps) {
  if (kv === undefined)
    return (
      <p class="metadata">
        {past === undefined ? "This key does not exist." : "This key did not exist at that revision."}
        <a class="primary" href={`#/keys?${new URLSearchParams({ find: keyName(name) })}`}>
          Search key names for this text
        </a>
      </p>
    );
  return (
    <p class="metadata">
      <span>
        version <b>{formatCount(kv.version)}</b>
      </span>
      <span>
        revision <b>{formatCount(kv.modRevision)}</b>
      </span>
      <span>{timeOf(samples, kv.modRevision)}</span>
      <span>
        <b>{bytes(kv.value.length)}</b>
      </span>
      <span>
        {kv.lease === 0n ? (
          "no lease"
        ) : (
          <>
            lease <b class="mono">{BigInt.asUintN(64, kv.lease).toString(16)}</b>
          </>
        )}
      </span>
    </p>
  );
}

interface ValueProps {
  readonly kv: StoredKeyValue | undefined;
  readonly form: "text" | "bytes";
  readonly reveals: boolean;
  readonly isMasked: boolean;
  readonly toggle: () => void;
}

function Value({ kv, form, reveals, isMasked, toggle }: ValueProps) {
  if (kv === undefined) return <pre class="muted">no value</pre>;
  const value = displayValue(kv.key, kv.value, reveals);
  const isBytes = (form === "bytes" && !value.isMasked) || readable(kv.value) === undefined;
  const text = isMasked
    ? "••••••••"
    : isBytes && !value.isMasked
      ? hex(kv.value.subarray(0, MAX_SHOWN_BYTES))
      : value.text;
  const [most, all] = isBytes ? [MAX_SHOWN_BYTES, kv.value.length] : [MAX_SHOWN_CHARS, text.length];
  return (
    <>
      <pre tabIndex={0} aria-label="The value">
        {text.slice(0, MAX_SHOWN_CHARS) || " "}
      </pre>
      {isMasked && <p class="muted small">Press h to show or edit values.</p>}
      {all > most && !isMasked && (
        <p class="muted small">
          Showing only the first {formatCount(most)} of {pluralize(all, isBytes ? "byte" : "character")}.
        </p>
      )}
      {(value.isMasked || reveals) && !isMasked && (
        <button type="button" class="link" onClick={toggle}>
          {reveals ? "Hide secrets" : "Show secrets"}
        </button>
      )}
    </>
  );
}

interface HistoryProps {
  readonly known: KeyDetails;
  readonly samples: readonly RevisionSample[];
  readonly reveals: boolean;
  readonly restore: ((value: Uint8Array) => void) | undefined;
  readonly notify: (error: Error) => void;
}

function History({ known: { history, kv, more }, samples, reveals, restore, notify }: HistoryProps) {
  const { isMasked } = useSession();
  const [drawn, setDrawn] = useState(VERSIONS_PER_PAGE);
  const text = (of: StoredKeyValue | undefined): string =>
    of === undefined ? "" : displayValue(of.key, of.value, reveals).text;
  const last = history.at(-1);
  const [isReading, setReading] = useState(false);
  const showMore = async (): Promise<void> => {
    setReading(true);
    if (history.length < drawn + VERSIONS_PER_PAGE) await more().catch(notify);
    setDrawn(drawn + VERSIONS_PER_PAGE);
    setReading(false);
  };
  return (
    <>
      <ol class="history">
        {history.slice(0, drawn).map(({ type, kv: now, prevKv, expired }) => (
          <li key={now.modRevision} class={type === "delete" ? "deleted" : ""}>
            <div class="event-header">
              <b>
                {type === "delete"
                  ? expired
                    ? "lease expired"
                    : "deleted"
                  : now.version === 1
                    ? "created"
                    : `version ${now.version}`}
              </b>
              <span class="muted">
                {[timeOf(samples, now.modRevision), `revision ${formatCount(now.modRevision)}`]
                  .filter(Boolean)
                  .join(", ")}
              </span>
              {restore !== undefined && type === "put" && (
                <Restore class="link" version={now} newest={kv} restore={restore} />
              )}
            </div>
            {!isMasked && (
              <Difference
                before={() => text(prevKv)}
                after={() => text(type === "put" ? now : undefined)}
                inputs={[prevKv?.modRevision, reveals]}
                same={prevKv === undefined ? "an empty value" : "no visible change (a hidden secret may differ)"}
              />
            )}
          </li>
        ))}
      </ol>
      {history.length > drawn || last?.prevKv !== undefined ? (
        <button type="button" class="link" disabled={isReading} onClick={showMore}>
          Show older changes
        </button>
      ) : (
        last !== undefined &&
        last.kv.version !== 1 && <p class="muted small">Older versions were compacted and are no longer available.</p>
      )}
    </>
  );
}
