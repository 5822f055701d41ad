/** The key panel: a key's value and its history. */
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import type { Client } from "../client/client.ts";
import type { StoredKeyValue } from "../client/kv.ts";
import { compare, op } from "../client/txn.ts";
import { Download, draftOf, Editor, useDraft } from "./editor.tsx";
import { getCommand } from "./get-command.ts";
import { Command } from "./health-issues.tsx";
import { History, Restore } from "./history.tsx";
import { type KeyDetails, watchKey } from "./key-history.ts";
import { Question } from "./question.tsx";
import type { Revisions } from "./revision-picker.tsx";
import { type RevisionSample, timeOf } from "./revision-times.ts";
import { bytesHaveSecret, MASK } from "./secrets.ts";
import { ErrorBanner, isRefusal, ReadOnlyNote, retryUntilDone, useFocus, useQuery, useSession } from "./session.tsx";
import {
  bytes,
  displayValue,
  duration,
  formatCount,
  hex,
  keyName,
  MAX_SHOWN_BYTES,
  pluralize,
  readable,
  toAddress,
} from "./text.ts";

/** The view shows at most this many characters of a value, until the user asks for all. */
const MAX_SHOWN_CHARS = 65_536;
const TTL_REFRESH_MS = 5_000;

type Change = ReturnType<typeof op.put | typeof op.delete>;

/** Compare-and-swap. Returns the revision, or `undefined` if the key has changed since `seen`. */
async function save(client: Client, key: Uint8Array, seen: number, change: Change) {
  const { succeeded, header } = await client
    .txn()
    .if(compare.modRevision(key, "=", seen))
    .then(change)
    .commit();
  return succeeded ? header.revision : undefined;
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
  /** The history that the user pages through. It is frozen, because new versions would push the old ones away. */
  const [paged, setPaged] = useState<KeyDetails>();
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
      if (now.older === "loading") {
        setWritten(0);
        setPaged(undefined);
      }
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

  /** The user has clicked a version, whose value may be far above its row. */
  const hasClicked = useRef(false);
  useLayoutEffect(() => {
    if (old === undefined || !hasClicked.current) return;
    hasClicked.current = false;
    for (const part of ["pre", "h2"]) container.current?.querySelector(part)?.scrollIntoView({ block: "nearest" });
  }, [old]);

  const newest = known?.kv;
  const kv = past === undefined ? newest : old?.kv;
  const mayEdit = mayWrite(key);
  // An error of a write ends when the user closes the editor or the question, or resolves the conflict.
  useLayoutEffect(() => setError(undefined), [draft?.seen, deleting, past]);
  useLayoutEffect(() => setDeleting(undefined), [newest === undefined, draft === undefined, past]);
  /** Returns the revision, or `undefined` after an error. */
  const write = async (change: Change, seen: number, what: string) => {
    // On a slow connection, users click twice.
    if (isWriting) return undefined;
    setWriting(true);
    setError(undefined);
    try {
      const revision = await save(client, key, seen, change);
      if (revision === undefined) return "conflict";
      setWritten(revision);
      setPaged(undefined);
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
  const restore = async ({ value, lease }: StoredKeyValue): Promise<void> => {
    // A version without a lease must not expire with the lease of a later one.
    const put = op.put(key, value, { ignoreLease: lease !== 0n });
    if ((await write(put, newest?.modRevision ?? 0, "Value restored")) === "conflict")
      setError(new Error("Conflict: another client changed this key. Nothing was restored."));
  };
  const remove = async (seen: number): Promise<void> => {
    const result = await write(op.delete(key), seen, "Key deleted");
    if (result !== undefined) setDeleting(result === "conflict" ? result : undefined);
  };
  const shownError = readError ?? pastError;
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
      <ErrorBanner error={error} />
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
            <Question role="status" cancel={() => setDeleting(undefined)}>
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
            </Question>
          )}
          {deleting === "conflict" && newest !== undefined && (
            <Question cancel={() => setDeleting(undefined)}>
              <p>Conflict: another client changed this key. Nothing was deleted.</p>
              <button type="button" onClick={() => setDeleting(undefined)}>
                Cancel
              </button>
              <button type="button" onClick={() => remove(newest.modRevision)}>
                Delete anyway
              </button>
            </Question>
          )}
          {draft !== undefined ? (
            <Editor
              draft={draft}
              newest={newest}
              hasExpired={known.history[0]?.expired === true}
              isWriting={isWriting || known.revision < written}
              change={setDraft}
              save={async (seen, value) => {
                const result = await write(op.put(key, value, { ignoreLease: seen !== 0 }), seen, "Value saved");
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
            name={key}
            known={known}
            paged={paged}
            page={setPaged}
            past={past}
            onOpen={() => {
              hasClicked.current = true;
            }}
            first={first}
            samples={samples}
            reveals={reveals && !isMasked}
            restore={mayEdit ? restore : undefined}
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
      {kv.lease !== 0n && past === undefined && <TimeLeft lease={kv.lease} />}
    </p>
  );
}

/** Shows nothing while the leader cannot tell. */
function TimeLeft({ lease }: Pick<StoredKeyValue, "lease">) {
  const { response, error } = useQuery(
    (client, signal) => client.lease.timeToLive(lease, { signal }),
    TTL_REFRESH_MS,
    lease,
  );
  const { isStale } = useSession();
  return response === undefined || error !== undefined || isStale ? null : (
    <span title="Unless its lease is renewed">
      expires in <b>{duration(Math.max(0, response.ttl) * 1_000)}</b>
    </span>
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
  /** The mod revision of the version that the user wants to see in full. */
  const [whole, setWhole] = useState<number>();
  const isWhole = whole === kv?.modRevision;
  const shown = useMemo(() => {
    if (kv === undefined) return undefined;
    const isBinary = readable(kv.value) === undefined;
    // `displayValue` looks only at the start of a binary value.
    const hidesRest = isBinary && isWhole && !reveals && bytesHaveSecret(kv.value);
    const value = hidesRest ? { text: MASK, isMasked: true } : displayValue(kv.key, kv.value, reveals);
    const isBytes = !value.isMasked && (form === "bytes" || isBinary);
    const all = (isBytes ? kv.value : value.text).length;
    const most = isWhole ? all : isBytes ? MAX_SHOWN_BYTES : MAX_SHOWN_CHARS;
    const text = isBytes ? hex(kv.value.subarray(0, most)) : value.text.slice(0, most);
    return { text, hasSecrets: value.isMasked, isBytes, all, most };
  }, [kv, form, reveals, isWhole]);
  if (kv === undefined || shown === undefined) return <pre class="muted">no value</pre>;
  const { text, hasSecrets, isBytes, all, most } = shown;
  return (
    <>
      <pre tabIndex={0} aria-label="The value">
        {isMasked ? MASK : text || " "}
      </pre>
      {isMasked ? (
        <p class="muted small">Press h to show or edit values.</p>
      ) : (
        <div class="bar">
          {all > most && (
            <span class="muted small">
              Showing only the first {formatCount(most)} of {pluralize(all, isBytes ? "byte" : "character")}.{" "}
              <button type="button" class="link" onClick={() => setWhole(kv.modRevision)}>
                Show all
              </button>
            </span>
          )}
          {(isBytes || all > MAX_SHOWN_CHARS) && !hasSecrets && <Download kv={kv} />}
          {(hasSecrets || reveals) && (
            <button type="button" class="link" onClick={toggle}>
              {reveals ? "Hide secrets" : "Show secrets"}
            </button>
          )}
        </div>
      )}
    </>
  );
}
