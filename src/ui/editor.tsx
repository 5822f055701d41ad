/** The value editor. It overwrites a concurrent change only if the user confirms. */
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import type { StoredKeyValue } from "../client/kv.ts";
import { SideBySide } from "./diff.tsx";
import { findSyntaxError, type Gap, gapOf, isJson, onOneLine, prettyPrint } from "./json.ts";
import { Question } from "./question.tsx";
import { useSession } from "./session.tsx";
import { fromAddress, readable, toAddress } from "./text.ts";

/** Browsers lay out all lines of a text area at once. A longer text would freeze them for a while. */
const MAX_EDITOR_CHARS = 131_072;

export interface ValueDraft {
  readonly text: string;
  /** The mod revision that the user saw when the edit began, or after the last conflict. 0 if the key did not exist. */
  readonly seen: number;
  /** The key had a lease in a version that the user saw. */
  readonly hadLease: boolean;
  /** The text when the edit began. */
  readonly before: string;
  /** How to put the JSON back on one line when saving. Undefined: save it as it is in the editor. */
  readonly gap: Gap | undefined;
  /**
   * The line endings of the stored value. A text area normalizes them to `\n`, so the editor restores them when it
   * saves. `undefined` if the text area cannot hold the value, which is then edited as a file.
   */
  readonly lineEnd: "\n" | "\r\n" | undefined;
}

export const isLeased = (kv: StoredKeyValue | undefined): boolean => (kv?.lease ?? 0n) !== 0n;

export function draftOf(seen: StoredKeyValue | undefined): ValueDraft {
  const version = { seen: seen?.modRevision ?? 0, hadLease: isLeased(seen) };
  const text = seen === undefined ? "" : readable(seen.value);
  if (text === undefined || text.length > MAX_EDITOR_CHARS)
    return { text: "", before: "", ...version, gap: undefined, lineEnd: undefined };
  const plain = text.replaceAll("\r\n", "\n");
  const lineEnd = text === plain ? "\n" : "\r\n";
  const gap = isJson(plain) ? gapOf(plain) : undefined;
  const before = gap === undefined ? plain : prettyPrint(plain);
  const fits = before.length <= MAX_EDITOR_CHARS && plain.replaceAll("\n", lineEnd) === text && !plain.includes("\r");
  return { text: before, before, ...version, gap, lineEnd: fits ? lineEnd : undefined };
}

const writtenAs = ({ text, gap, lineEnd }: ValueDraft, isValid: boolean): string =>
  gap !== undefined && isValid ? onOneLine(text, gap) : text.replaceAll("\n", lineEnd!);

/** Unsaved edits, by the address of their key. They survive navigation to another key or view, and a reload. */
const drafts = new Map<string, ValueDraft>();
const [STORAGE_KEY, AUTHOR_KEY] = ["drafts", "author"];
/** The user who has written the drafts. It is "" before the first login. */
let author = "";
try {
  for (const [key, draft] of JSON.parse(sessionStorage.getItem(STORAGE_KEY) ?? "[]")) drafts.set(key, draft);
  author = sessionStorage.getItem(AUTHOR_KEY) ?? "";
  sessionStorage.removeItem(STORAGE_KEY);
} catch {
  // Session storage is unavailable.
}
addEventListener("beforeunload", (event) => {
  // Closing the tab would lose the drafts.
  if (drafts.size > 0) event.preventDefault();
});
addEventListener("pagehide", () => {
  try {
    sessionStorage.setItem(AUTHOR_KEY, author);
    // Store an empty list too: the browser may restore this document later, and older drafts would then reappear.
    sessionStorage.setItem(STORAGE_KEY, JSON.stringify([...drafts]));
  } catch {
    // Session storage is full or unavailable.
  }
});
export const clearDrafts = (): void => drafts.clear();

/**
 * Discards the drafts of another user. Drafts from before authentication was enabled have no user, and stay if this user
 * may write their keys.
 */
export async function claimDrafts(user: string, permissions: () => Promise<(key: Uint8Array) => boolean>) {
  if (author === "" && drafts.size > 0) {
    const mayWrite = await permissions();
    for (const address of drafts.keys()) if (!mayWrite(fromAddress(address))) drafts.delete(address);
  } else if (author !== user) drafts.clear();
  author = user;
}

/** The draft of a key, which is kept until it is saved or discarded. */
export function useDraft(address: string) {
  const [draft, setDraft] = useState(drafts.get(address));
  const latest = useRef(draft);
  const change = (next: ValueDraft | undefined): void => {
    latest.current = next;
    setDraft(next);
    if (next === undefined || next.text === next.before) drafts.delete(address);
    else drafts.set(address, next);
  };
  /** `text` was saved at `revision`. What the user has typed since stays as a draft of that version. */
  const saved = (text: string, revision: number): void => {
    // The user may have left the key and come back.
    const now = drafts.get(address) ?? latest.current;
    change(now === undefined || now.text === text ? undefined : { ...now, before: text, seen: revision });
  };
  return { draft, change, saved };
}

interface EditorProps {
  readonly draft: ValueDraft;
  readonly newest: StoredKeyValue | undefined;
  /** The key is gone because its lease expired. A real etcd does not tell. */
  readonly hasExpired: boolean;
  /** A write is in flight, or the watch has not reported it yet. So `newest` may differ from the draft without a conflict. */
  readonly isWriting: boolean;
  readonly change: (draft: ValueDraft | undefined) => void;
  readonly save: (seen: number, value: Uint8Array | string) => void;
}

export function Editor({ draft, newest, hasExpired, isWriting, change, save }: EditorProps) {
  const { isStale, isMasked, isEtcd } = useSession();
  const { text, seen, before, lineEnd } = draft;
  const [needsConfirmation, setNeedsConfirmation] = useState(false);
  /** The content of the chosen file, if the value is edited as a file. */
  const [file, setFile] = useState<Uint8Array>();
  const field = useRef<HTMLTextAreaElement>(null);
  const hasConflict = !isWriting && seen !== (newest?.modRevision ?? 0);
  const theirs = hasConflict && newest !== undefined ? draftOf(newest) : undefined;
  // Memoized, because a value may be a megabyte long.
  const isValid = useMemo(() => isJson(text), [text]);
  const wasValid = useMemo(() => isJson(before), [before]);
  const isBroken = wasValid && !isValid;
  const syntaxError = isBroken || (!isValid && /^\s*[[{]/.test(text)) ? findSyntaxError(text) : undefined;
  const cannotSave = hasConflict || isStale || (lineEnd === undefined && file === undefined);
  const breaksFile = useMemo(() => file !== undefined && holdsJson(newest?.value) && !holdsJson(file), [file, newest]);
  const breaksJson = file === undefined ? isBroken : breaksFile;
  const losesLease = draft.hadLease && newest === undefined;
  const write = (isConfirmed: boolean): void => {
    if (cannotSave) return;
    const mustAsk = !isConfirmed && (breaksJson || losesLease);
    setNeedsConfirmation(mustAsk);
    if (!mustAsk) save(seen, file ?? writtenAs(draft, isValid));
  };
  const keepMine = (): void => {
    setNeedsConfirmation(false);
    change({
      ...draft,
      seen: newest?.modRevision ?? 0,
      hadLease: newest === undefined ? draft.hadLease : isLeased(newest),
    });
  };
  if (isMasked) return <p class="muted">Your edit is hidden, like all values. Press h to continue it.</p>;
  return (
    <form onSubmit={(event) => event.preventDefault()}>
      {hasConflict && (
        <Question>
          <p>
            {newest !== undefined
              ? "Conflict: another client changed this key."
              : hasExpired
                ? "Conflict: the lease of this key expired, so the key is gone."
                : draft.hadLease && isEtcd
                  ? "Conflict: the lease of this key expired, or another client deleted the key."
                  : "Conflict: another client deleted this key."}
          </p>
          <button type="button" onClick={keepMine}>
            Keep mine
          </button>
          <button type="button" onClick={() => change(file === undefined ? theirs : undefined)}>
            Take theirs
          </button>
          {lineEnd !== undefined && theirs?.lineEnd !== undefined && (
            <div class="conflict" tabIndex={0}>
              <SideBySide theirs={theirs.text} yours={text} />
            </div>
          )}
        </Question>
      )}
      {lineEnd === undefined ? (
        <>
          <p class="muted">This value is too large for the editor, or is not plain text. Edit it as a file.</p>
          {newest !== undefined && <Download kv={newest} />}
          <p>
            <label>
              Upload a file{" "}
              <input
                type="file"
                disabled={isWriting}
                onChange={async ({ currentTarget: { files } }) => {
                  setNeedsConfirmation(false);
                  setFile(files?.[0] && new Uint8Array(await files[0].arrayBuffer()));
                }}
              />
            </label>
          </p>
        </>
      ) : (
        <textarea
          ref={field}
          aria-label="New value"
          spellcheck={false}
          value={text}
          onInput={({ currentTarget }) => {
            setNeedsConfirmation(false);
            change({ ...draft, text: currentTarget.value });
          }}
          onKeyDown={(event) => event.key === "Enter" && (event.ctrlKey || event.metaKey) && write(false)}
        />
      )}
      {syntaxError !== undefined && (
        <SyntaxErrorLine
          text={text}
          {...syntaxError}
          show={() => {
            field.current!.focus();
            field.current!.setSelectionRange(syntaxError.at, syntaxError.at + 1);
          }}
        />
      )}
      {needsConfirmation && !hasConflict && (breaksJson || losesLease) && (
        <Question cancel={() => setNeedsConfirmation(false)}>
          {breaksJson &&
            "The stored value is JSON. The new value is not valid JSON, so applications may fail to parse it. "}
          {losesLease && "This key had a lease. If you save it now, it has none, and never expires. "}
          <button type="button" onClick={() => write(true)}>
            Save anyway
          </button>
        </Question>
      )}
      <div class="bar">
        <button type="button" class="primary" disabled={cannotSave} onClick={() => write(false)}>
          {isWriting ? "Saving …" : "Save"}
        </button>
        <button type="button" onClick={() => change(undefined)}>
          Cancel
        </button>
      </div>
    </form>
  );
}

const holdsJson = (value: Uint8Array | undefined): boolean => value !== undefined && isJson(readable(value) ?? "");

export function Download({ kv: { key, value } }: { readonly kv: StoredKeyValue }) {
  // With this type, browsers never render the value as a document.
  const url = useMemo(
    () => URL.createObjectURL(new Blob([value as Uint8Array<ArrayBuffer>], { type: "application/octet-stream" })),
    [value],
  );
  useEffect(() => () => URL.revokeObjectURL(url), [url]);
  return (
    <a href={url} download={toAddress(key).replace(/.*\//, "") || "value"}>
      Download
    </a>
  );
}

interface SyntaxErrorLineProps {
  readonly text: string;
  readonly at: number;
  readonly expected: string;
  readonly show: () => void;
}

/** The line with the syntax error. */
function SyntaxErrorLine({ text, at, expected, show }: SyntaxErrorLineProps) {
  const start = text.lastIndexOf("\n", at - 1) + 1;
  const line = text.slice(0, at).split("\n").length;
  const [letter = "", ...rest] = text.slice(at, at + 20).split("\n", 1)[0]!;
  return (
    <p class="syntax-error" role="status">
      Invalid JSON. Line {line}: expected {expected} here:{" "}
      <button type="button" class="link mono" onClick={show}>
        {text.slice(Math.max(start, at - 30), at)}
        <mark>{letter.trim() || "⏎"}</mark>
        {rest}
      </button>
    </p>
  );
}
