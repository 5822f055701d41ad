/**
 * The folders that the user has deleted, and what "Undo" needs. Most people look at something else before they notice
 * their mistake. So a deletion and its undo belong to the session, and go on when their panel is closed.
 */
import { useEffect, useMemo, useState } from "preact/hooks";
import { deletedIn, deleteKeys, type FolderContext, type KeySpan } from "./folder-operations.ts";
import { longWrite } from "./long-writes.ts";
import { type LeftOut, restore } from "./restore.ts";
import { toAddress } from "./text.ts";

export interface Deletion {
  /** "stopped": a conflict or an error has ended the deletion or its undo early. */
  readonly step: "deleting" | "deleted" | "stopped" | "restoring" | "restored";
  /** How many keys are known to be deleted. */
  readonly count: number;
  /** The ranges that may be deleted, newest first. */
  readonly parts: readonly KeySpan[];
  /** The deletion of the same folder before this one, if that can still be undone. */
  readonly earlier: Deletion | undefined;
  /** What the undo has left out. */
  readonly leftOut?: readonly LeftOut[] | undefined;
  readonly restoredCount?: number | undefined;
  /** A compaction has taken some or all of the parts. */
  readonly isCompacted?: boolean | undefined;
  readonly hasConflict?: boolean | undefined;
  readonly error?: Error | undefined;
}

export const isRunning = (deletion: Deletion | undefined): boolean =>
  deletion?.step === "deleting" || deletion?.step === "restoring";

/** False if nothing is left to undo or to report. */
export function needsAttention(deletion: Deletion): boolean {
  const { parts, earlier, leftOut = [], error, hasConflict = false } = deletion;
  return isRunning(deletion) || parts.length + leftOut.length > 0 || (earlier ?? error) !== undefined || hasConflict;
}

/** The deletion without what lies before the revision `first`. It is the same object if nothing does. */
function uncompactedPart(deletion: Deletion, first: number): Deletion {
  const parts = deletion.parts.filter(({ revision }) => revision! >= first);
  const earlier = deletion.earlier && uncompactedPart(deletion.earlier, first);
  const isCompacted = parts.length < deletion.parts.length;
  if (!isCompacted && earlier === deletion.earlier) return deletion;
  return {
    ...deletion,
    parts,
    earlier: earlier?.parts.length ? earlier : undefined,
    isCompacted: isCompacted || deletion.isCompacted,
  };
}

export class Deletions extends EventTarget {
  /** By the address of the folder. */
  readonly byFolder = new Map<string, Deletion>();
  /** The revision of the latest write. A view that was opened meanwhile needs it to reload its keys. */
  revision = 0;

  /** Deletes the folder, unless a key was written after the revision `seen`. */
  async delete(work: FolderContext, seen: number): Promise<void> {
    const folder = toAddress(work.name);
    const last = this.byFolder.get(folder);
    if (isRunning(last)) return;
    const before = last?.isCompacted === true && last.parts.length === 0 ? undefined : last;
    // One "Undo" covers a deletion that has stopped, and the deletion of the rest.
    let { count, parts } = before?.step === "stopped" ? before : { count: 0, parts: [] as readonly KeySpan[] };
    const earlier = before?.step === "deleted" ? { ...before, hasConflict: false, error: undefined } : before?.earlier;
    /** A deletion that has deleted nothing leaves the earlier "Undo" in place. */
    const stopped = (): Deletion => (parts.length === 0 && earlier) || { step: "stopped", count, parts, earlier };
    this.#set(folder, { step: "deleting", count, parts, earlier });
    const onDeleted = (part: KeySpan, deleted: number): void => {
      [count, parts] = [count + deleted, [part, ...parts]];
      this.#set(folder, { step: "deleting", count, parts, earlier });
    };
    try {
      const isDone = await longWrite(() => deleteKeys(this.#recorded(work), seen, onDeleted));
      this.#set(
        folder,
        isDone && parts.length > 0
          ? { step: "deleted", count, parts, earlier }
          : { ...stopped(), hasConflict: !isDone },
      );
    } catch (error) {
      this.#set(folder, { ...stopped(), error: error as Error });
    }
  }

  /** Undoes the last deletion of the folder that is not undone yet. */
  async undo(work: FolderContext): Promise<void> {
    const folder = toAddress(work.name);
    const last = this.byFolder.get(folder)!;
    if (isRunning(last)) return;
    const {
      count,
      parts,
      earlier,
      isCompacted,
      restoredCount: before = 0,
    } = last.parts.length > 0 ? last : last.earlier!;
    let restoredCount = before;
    const onProgress = (restored: number): void => {
      restoredCount = before + restored;
      this.#set(folder, { step: "restoring", count, parts, earlier, restoredCount });
    };
    onProgress(0);
    try {
      const { leftOut } = await longWrite(async () =>
        restore(this.#recorded(work), await deletedIn(work, parts), onProgress),
      );
      this.#set(folder, { step: "restored", count, parts: [], earlier, isCompacted, restoredCount, leftOut });
    } catch (error) {
      this.#set(folder, { step: "stopped", count, parts, earlier, isCompacted, restoredCount, error: error as Error });
    }
  }

  /** Removes the conflict or the error, once the user has moved on. */
  dismiss(folder: string): void {
    const deletion = this.byFolder.get(folder);
    if (deletion !== undefined) this.#set(folder, { ...deletion, hasConflict: false, error: undefined });
  }

  /** Ends each "Undo" that needs a revision before `first`. */
  compact(first: number): void {
    for (const [folder, deletion] of this.byFolder) {
      const left = uncompactedPart(deletion, first);
      if (left !== deletion && !isRunning(deletion)) this.#set(folder, left);
    }
  }

  /** The folder was restored as of `revision`. "Undo" stays if the deletion may have taken newer keys. */
  restoredAt(folder: string, revision: number): void {
    const deletion = this.byFolder.get(folder);
    if (deletion?.parts.at(-1)?.revision !== revision) return;
    if (deletion.earlier === undefined) this.byFolder.delete(folder);
    else this.#set(folder, deletion.earlier);
  }

  #recorded(work: FolderContext): FolderContext {
    const changed = (revision: number): void => {
      this.revision = Math.max(this.revision, revision);
      work.changed(revision);
    };
    return { ...work, changed };
  }

  #set(folder: string, deletion: Deletion): void {
    this.byFolder.set(folder, deletion);
    this.dispatchEvent(new Event("change"));
  }
}

/** Renders the caller again at each step of a deletion. Forgets all deletions when one of `inputs` changes. */
export function useDeletions(...inputs: readonly unknown[]): Deletions {
  const deletions = useMemo(() => new Deletions(), inputs);
  const [, setChanges] = useState(0);
  useEffect(() => {
    const unmounted = new AbortController();
    const { signal } = unmounted;
    deletions.addEventListener("change", () => setChanges((count) => count + 1), { signal });
    return () => unmounted.abort();
  }, [deletions]);
  return deletions;
}
