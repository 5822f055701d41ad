/** The value editor. It overwrites a concurrent change only if the user confirms. */
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import type { StoredKeyValue } from "../client/kv.ts";
import { SideBySide } from "./diff.tsx";
import { findSyntaxError, type Gap, gapOf, isJson, onOneLine, prettyPrint } from "./json.ts";
import { useSession } from "./session.tsx";
import { readable, toAddress } from "./text.ts";

/** Browsers lay out all lines of a text area at once. A longer text would freeze them for a while. */
const MAX_EDITOR_CHARS = 131_072;

export interface ValueDraft {
  readonly text: string;
  /** The mod revision that the user saw when the edit began, or after the last conflict. 0 if the key did not exist. */
  readonly seen: number;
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

export function draftOf(seen: StoredKeyValue | undefined): ValueDraft {
  const revision = seen?.modRevision ?? 0;
  const text = seen === undefined ? "" : readable(seen.value);
  if (text === undefined || text.length > MAX_EDITOR_CHARS)
    return { text: "", before: "", seen: revision, gap: undefined, lineEnd: undefined };
  const plain = text.replaceAll("\r\n", "\n");
  const lineEnd = text === plain ? "\n" : "\r\n";
  const gap = isJson(plain) ? gapOf(plain) : undefined;
  const before = gap === undefined ? plain : prettyPrint(plain);
  const fits = before.length <= MAX_EDITOR_CHARS && plain.replaceAll("\n", lineEnd) === text && !plain.includes("\r");
  return { text: before, before, seen: revision, gap, lineEnd: fits ? lineEnd : undefined };
}

const writtenAs = ({ text, gap, lineEnd }: ValueDraft, isValid: boolean): string =>
  gap !== undefined && isValid ? onOneLine(text, gap) : text.replaceAll("\n", lineEnd!);

/** Unsaved edits, by the address of their key. They survive navigation to another key or view, and a reload. */
const drafts = new Map<string, ValueDraft>();
const STORAGE_KEY = "drafts";
try {
  for (const [key, draft] of JSON.parse(sessionStorage.getItem(STORAGE_KEY) ?? "[]")) drafts.set(key, draft);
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
    // Store an empty list too: the browser may restore this document later, and older drafts would then reappear.
    sessionStorage.setItem(STORAGE_KEY, JSON.stringify([...drafts]));
  } catch {
    // Session storage is full or unavailable.
  }
});
export const clearDrafts = (): void => drafts.clear();

/** The draft of a key, which is kept until it is saved or discarded. */
export function useDraft(address: string): readonly [ValueDraft | undefined, (draft: ValueDraft | undefined) => void] {
  const [draft, setDraft] = useState(drafts.get(address));
  const change = (next: ValueDraft | undefined): void => {
    setDraft(next);
    if (next === undefined || next.text === next.before) drafts.delete(address);
    else drafts.set(address, next);
  };
  return [draft, change];
}

interface EditorProps {
  readonly draft: ValueDraft;
  readonly newest: StoredKeyValue | undefined;
  readonly isWriting: boolean;
  readonly change: (draft: ValueDraft | undefined) => void;
  readonly save: (seen: number, value: Uint8Array | string) => void;
}

export function Editor({ draft, newest, isWriting, change, save }: EditorProps) {
  const { isStale } = useSession();
  const { text, seen, before, lineEnd } = draft;
  const [needsConfirmation, setNeedsConfirmation] = useState(false);
  /** The content of the chosen file, if the value is edited as a file. */
  const [file, setFile] = useState<Uint8Array>();
  const field = useRef<HTMLTextAreaElement>(null);
  const hasConflict = seen !== (newest?.modRevision ?? 0);
  const theirs = hasConflict && newest !== undefined ? draftOf(newest) : undefined;
  // Memoized, because a value may be a megabyte long.
  const isValid = useMemo(() => isJson(text), [text]);
  const wasValid = useMemo(() => isJson(before), [before]);
  const isBroken = wasValid && !isValid;
  const syntaxError = isBroken || (!isValid && /^\s*[[{]/.test(text)) ? findSyntaxError(text) : undefined;
  const cannotSave = hasConflict || isStale || (lineEnd === undefined && file === undefined);
  const write = (isConfirmed: boolean): void => {
    if (cannotSave) return;
    const breaks = !isConfirmed && (file === undefined ? isBroken : holdsJson(newest?.value) && !holdsJson(file));
    setNeedsConfirmation(breaks);
    if (!breaks) save(seen, file ?? writtenAs(draft, isValid));
  };
  return (
    <form onSubmit={(event) => event.preventDefault()}>
      {lineEnd === undefined ? (
        <>
          <p class="muted">This value is too large for the editor, or is not plain text. Edit it as a file.</p>
          {newest !== undefined && <Download kv={newest} />}
          <p>
            <label>
              Upload a file{" "}
              <input
                type="file"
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
      {hasConflict && (
        <div class="banner" role="alert">
          <p>
            {newest === undefined
              ? "Conflict: another client deleted this key."
              : "Conflict: another client changed this key."}
          </p>
          {lineEnd !== undefined && theirs?.lineEnd !== undefined && <SideBySide theirs={theirs.text} yours={text} />}
          <button type="button" onClick={() => change({ ...draft, seen: newest?.modRevision ?? 0 })}>
            Keep mine
          </button>
          <button type="button" onClick={() => change(file === undefined ? theirs : undefined)}>
            Take theirs
          </button>
        </div>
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
      {needsConfirmation && (isBroken || file !== undefined) && (
        <p class="banner" role="alert">
          The stored value is JSON. The new value is not valid JSON, so applications may fail to parse it.{" "}
          <button type="button" onClick={() => write(true)}>
            Save anyway
          </button>
        </p>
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

function Download({ kv: { key, value } }: { readonly kv: StoredKeyValue }) {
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
