/**
 * The folders that the user has deleted, and what "Undo" needs. Most people look at something else before they notice
 * their mistake. So a deletion and its undo belong to the session, and go on when their panel is closed.
 */
import { useEffect, useMemo, useState } from "preact/hooks";
import { deleteKeys, type FolderContext, type KeySpan, restore } from "./folder-operations.ts";
import { toAddress } from "./text.ts";

export interface Deletion {
  /** "stopped": a conflict or an error has ended the deletion or its undo early. */
  readonly step: "deleting" | "deleted" | "stopped" | "restoring" | "restored";
  /** How many keys are known to be deleted. */
  readonly count: number;
  /** The ranges that may be deleted, newest first. */
  readonly parts: readonly KeySpan[];
  readonly restoredCount?: number | undefined;
  readonly hasConflict?: boolean | undefined;
  readonly error?: Error | undefined;
}

export const isRunning = (deletion: Deletion | undefined): boolean =>
  deletion?.step === "deleting" || deletion?.step === "restoring";

export class Deletions extends EventTarget {
  /** By the address of the folder. */
  readonly byFolder = new Map<string, Deletion>();
  /** The revision of the latest write. A view that was opened meanwhile needs it to reload its keys. */
  revision = 0;

  get isBusy(): boolean {
    return [...this.byFolder.values()].some(isRunning);
  }

  /** Deletes the folder, unless a key was written after the revision `seen`. */
  async delete(work: FolderContext, seen: number): Promise<void> {
    const folder = toAddress(work.name);
    const before = this.byFolder.get(folder);
    if (isRunning(before)) return;
    // One "Undo" covers a deletion that has stopped, and the deletion of the rest.
    let { count, parts } = before?.step === "stopped" ? before : { count: 0, parts: [] as readonly KeySpan[] };
    /** A deletion that has deleted nothing leaves the earlier "Undo" in place. */
    const stopped = (): Deletion =>
      parts.length === 0 && before?.step === "deleted"
        ? { step: "deleted", count: before.count, parts: before.parts }
        : { step: "stopped", count, parts };
    this.#set(folder, { step: "deleting", count, parts });
    try {
      const isDone = await deleteKeys(this.#recorded(work), seen, (part, deleted) => {
        [count, parts] = [count + deleted, [part, ...parts]];
        this.#set(folder, { step: "deleting", count, parts });
      });
      this.#set(
        folder,
        isDone && parts.length > 0 ? { step: "deleted", count, parts } : { ...stopped(), hasConflict: !isDone },
      );
    } catch (error) {
      this.#set(folder, { ...stopped(), error: error as Error });
    }
  }

  async undo(work: FolderContext): Promise<void> {
    const folder = toAddress(work.name);
    const before = this.byFolder.get(folder)!;
    if (isRunning(before)) return;
    const { count, parts, restoredCount: earlier = 0 } = before;
    let restoredCount = earlier;
    this.#set(folder, { step: "restoring", count, parts, restoredCount });
    try {
      await restore(this.#recorded(work), parts, (restored) => {
        restoredCount = earlier + restored;
        this.#set(folder, { step: "restoring", count, parts, restoredCount });
      });
      this.#set(folder, { step: "restored", count, parts: [], restoredCount });
    } catch (error) {
      this.#set(folder, { step: "stopped", count, parts, restoredCount, error: error as Error });
    }
  }

  /** Removes the conflict or the error, once the user has moved on. */
  dismiss(folder: string): void {
    const deletion = this.byFolder.get(folder);
    if (deletion !== undefined) this.#set(folder, { ...deletion, hasConflict: false, error: undefined });
  }

  /** The folder was restored as of `revision`. "Undo" stays if the deletion may have taken newer keys. */
  restoredAt(folder: string, revision: number): void {
    if (this.byFolder.get(folder)?.parts.at(-1)?.revision === revision) this.byFolder.delete(folder);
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
    // Closing the tab would leave half a folder.
    addEventListener("beforeunload", (event) => deletions.isBusy && event.preventDefault(), { signal });
    return () => unmounted.abort();
  }, [deletions]);
  return deletions;
}
