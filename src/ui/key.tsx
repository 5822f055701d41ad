/** The key panel: a key's value and its history. */
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import type { Client } from "../client/client.ts";
import type { StoredKeyValue } from "../client/kv.ts";
import { compare, op } from "../client/txn.ts";
import { Difference } from "./diff.tsx";
import { draftOf, Editor, isLeased, useDraft } from "./editor.tsx";
import { getCommand } from "./get-command.ts";
import { Command } from "./health-issues.tsx";
import { type KeyDetails, VERSIONS_PER_PAGE, watchKey } from "./key-history.ts";
import type { Revisions } from "./revision-picker.tsx";
import { type RevisionSample, timeOf } from "./revision-times.ts";
import { ErrorBanner, isRefusal, ReadOnlyNote, retryUntilDone, useFocus, useSession } from "./session.tsx";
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

/** The view shows at most this many characters of a value. */
const MAX_SHOWN_CHARS = 65_536;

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
  const { first = 1, samples = [], ownCommand = "quorate" } = revisions ?? {};
  const { client, mayWrite, isStale, isMasked, isEtcd, endpoints, user } = useSession();
  const [known, setKnown] = useState<KeyDetails>();
  const [old, setOld] = useState<{ readonly kv: StoredKeyValue | undefined }>();
  const [error, setError] = useState<Error>();
  /** The error from reading the key. The view keeps retrying. */
  const [readError, setReadError] = useState<Error>();
  const [isWriting, setWriting] = useState(false);
  /** The revision of the last write that was made here. */
  const [written, setWritten] = useState(0);
  /** The error from reading the past revision. */
  const [pastError, setPastError] = useState<Error>();
  /** The user is asked to confirm a delete, and saw this mod revision. "conflict": the key has changed since. */
  const [deleting, setDeleting] = useState<number | "conflict">();
  const [reveals, setReveals] = useState(false);
  const [form, setForm] = useState<"text" | "bytes">("text");
  const { draft, change: setDraft, saved } = useDraft(toAddress(key));
  const container = useRef<HTMLDivElement>(null);
  useFocus(container, "textarea, [aria-label=Value] .bar > button");

  useEffect(() => {
    const unmounted = new AbortController();
    const notify = (now: KeyDetails): void => {
      setKnown(now);
      // The key was read anew, perhaps from another cluster.
      if (now.older === "loading") setWritten(0);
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
  /** Returns the revision, or `undefined` after an error. */
  const write = async (value: Uint8Array | string | undefined, seen: number, what: string) => {
    // On a slow connection, users click twice.
    if (isWriting) return undefined;
    setWriting(true);
    setError(undefined);
    try {
      const revision = await save(client, key, seen, value);
      if (revision === undefined) return "conflict";
      setWritten(revision);
      changed(revision);
      if (past !== undefined) restored(what);
      return revision;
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
  const command = getCommand(ownCommand, key, endpoints, user);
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
              isWriting={isWriting || known.revision < written}
              change={setDraft}
              save={async (seen, value) => {
                const result = await write(value, seen, "Value saved");
                if (typeof result === "number") saved(draft.text, result);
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
          <ReadOnlyNote name={key} />
        </section>
        <section aria-label="History">
          <div class="bar">
            <h2>History</h2>
          </div>
          <History
            known={known}
            first={first}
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
  /** The oldest revision that the store has. */
  readonly first: number;
  readonly samples: readonly RevisionSample[];
  readonly reveals: boolean;
  readonly restore: ((value: Uint8Array) => void) | undefined;
  readonly notify: (error: Error) => void;
}

function History({ known: { history, older, kv, more }, first, samples, reveals, restore, notify }: HistoryProps) {
  const { isMasked } = useSession();
  const [drawn, setDrawn] = useState(VERSIONS_PER_PAGE);
  const text = (of: StoredKeyValue | undefined): string =>
    of === undefined ? "" : displayValue(of.key, of.value, reveals).text;
  const last = history.at(-1);
  const [isReading, setReading] = useState(false);
  const showMore = async (): Promise<void> => {
    setReading(true);
    if (older === "unread" && history.length < drawn + VERSIONS_PER_PAGE) await more().catch(notify);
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
      {history.length > drawn || older === "unread" ? (
        <button type="button" class="link" disabled={isReading} onClick={showMore}>
          {history.length > drawn || last?.prevKv !== undefined ? "Show older changes" : "Search for older changes"}
        </button>
      ) : older === "loading" ? null : last !== undefined && last.kv.version !== 1 ? (
        <p class="muted small">Older versions were compacted and are no longer available.</p>
      ) : (
        first > 1 && <p class="muted small">The store has no history before revision {formatCount(first)}.</p>
      )}
    </>
  );
}
