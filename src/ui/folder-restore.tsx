/** What the panels of a folder share: the offer to restore a deleted folder, and the progress of a restore. */
import { useRef, useState } from "preact/hooks";
import { StoreError } from "../base/errors.ts";
import type { FolderContext, FolderReader, PastKey } from "./folder-operations.ts";
import { type LastDeletion, lastDeletion } from "./last-deletion.ts";
import { linkTo } from "./location.ts";
import { longWrite, reportUnseen } from "./long-writes.ts";
import { type LeftOut, restore } from "./restore.ts";
import type { Revisions } from "./revision-picker.tsx";
import { timeOf } from "./revision-times.ts";
import { ErrorBanner, useFocus, useQuery, useSession, useUnmounted } from "./session.tsx";
import { formatCount, keyName, pluralize, readable, toAddress } from "./text.ts";

export interface FolderProps {
  readonly name: Uint8Array;
  readonly revisions: Revisions | undefined;
  /** Called with the revision of each change that is made here. */
  readonly changed: (revision: number) => void;
  /** Called with a message that says what was restored. */
  readonly restored: (what: string) => void;
}

export const restoredText = (count: number): string => `${pluralize(count, "key")} restored`;

const TOO_LARGE = "too large for a write that cannot overwrite a new value";
const HAS_GROUPS =
  "the groups of the queue have changed since then. To run the old jobs, restore a backup, and run a worker on the restored store. It must skip the jobs that this store has";

const byReason = (keys: readonly LeftOut[]) => [
  ...Map.groupBy(keys, ({ isQueue }) => (isQueue ? HAS_GROUPS : TOO_LARGE)),
];

export function NotRestored({ keys }: { readonly keys: readonly LeftOut[] }) {
  return (
    <>
      {byReason(keys).map(([why, keys]) => (
        <div key={why} class="banner" role="alert">
          <p>
            Not restored, because {why}
            {why === TOO_LARGE && (
              <>
                . Copy each with <code>quorate get --rev</code> and <code>quorate put</code>
              </>
            )}
            :
          </p>
          {keys.map(({ key, revision, isQueue }) => (
            <p key={`${revision} ${toAddress(key)}`}>
              <a class="key" href={`#/keys/${toAddress(key)}${isQueue ? "/*" : ""}?at=${revision}`}>
                {keyName(key)}
              </a>{" "}
              at revision {revision}
            </p>
          ))}
        </div>
      ))}
    </>
  );
}

/** Runs a task of a panel, and keeps its error. `signal` aborts when the panel closes. Only reads use it. */
export function useFolderTask({ name, changed }: FolderProps, failed: () => void) {
  const { client } = useSession();
  const [error, setError] = useState<Error>();
  const signal = useUnmounted();
  const run = async (task: () => Promise<void>): Promise<void> => {
    setError(undefined);
    try {
      await task();
    } catch (reason) {
      if (signal.aborted) return;
      setError(reason as Error);
      failed();
    }
  };
  return { error, run, signal, work: { name, changed, client } };
}

/** The reference for a panel's element. It focuses a harmless button, so that pressing Enter twice deletes nothing. */
export function useFolderPanel() {
  const container = useRef<HTMLDivElement>(null);
  useFocus(container, "button:not(.danger)");
  return container;
}

/** The keys to restore, and the oldest revision that they are read from. */
type Plan = (work: FolderContext) => Promise<{
  readonly keys: readonly PastKey[];
  readonly revision: number;
  /** How many keys the user has seen on the button, if some of them may not come back. */
  readonly count?: number;
}>;

/** A restore from the past. `status` shows its progress, and what it has left out. */
export function useRestore(folder: FolderProps) {
  const { deletions } = useSession();
  const { name, restored } = folder;
  const [isRunning, setRunning] = useState(false);
  const [done, setDone] = useState<number>();
  const [leftOut, setLeftOut] = useState<readonly LeftOut[]>([]);
  const { error, run, signal, work } = useFolderTask(folder, () => setRunning(false));
  const start = (plan: Plan): Promise<void> =>
    run(async () => {
      setRunning(true);
      setDone(0);
      setLeftOut([]);
      const what = `The restore of ${keyName(name) || "all keys"}`;
      const write = async (): Promise<void> => {
        const { keys, revision, count: planned = 0 } = await plan(work);
        const { count, leftOut } = await restore(work, keys, setDone);
        deletions.restoredAt(toAddress(name), revision);
        setRunning(false);
        setLeftOut(leftOut);
        if (leftOut.length === 0) {
          setDone(undefined);
          const others = count < planned ? ". The others were attached to a lease, or exist again" : "";
          if (!signal.aborted) restored(restoredText(count) + others);
        } else if (signal.aborted) {
          for (const [why, keys] of byReason(leftOut))
            reportUnseen(`${what} has left out ${keys.map(({ key }) => keyName(key)).join(", ")}: ${why}.`);
        }
      };
      await longWrite(write, { what, closed: signal });
    });
  const status = (
    <>
      <ErrorBanner error={error} />
      {done !== undefined && <p role="status">{`${restoredText(done)}${isRunning ? " …" : "."}`}</p>}
      <NotRestored keys={leftOut} />
    </>
  );
  return { isRunning, start, status };
}

interface DeletedFolderProps extends FolderProps {
  /** The revision that the panel shows. Default: the current one. */
  readonly revision?: number;
  /** The revision before the last batch of a deletion for which the panel offers "Undo". */
  readonly undoable?: number | undefined;
  readonly restore: (plan: Plan) => void;
}

/** Offers to restore a deleted folder as it was just before its deletion. */
export function DeletedFolder({ name, revisions, revision = Infinity, undoable, restore }: DeletedFolderProps) {
  const { mayWrite } = useSession();
  const { first, samples = [] } = revisions ?? {};
  const find = (folder: FolderReader) => lastDeletion(folder, revision, Math.max(first!, (undoable ?? 0) + 1));
  const { response: deletion, error } = useQuery(
    async (client, signal) => {
      if (first === undefined) return undefined;
      return find({ client, name, signal }).catch((error: unknown) =>
        // Retries would not help.
        StoreError.is(error, "NOT_SUPPORTED_BY_ETCD") ? ("unknown" as const) : Promise.reject(error),
      );
    },
    Infinity,
    first,
    undoable,
  );
  if (deletion === undefined) return <ErrorBanner error={error} />;
  if (deletion === "unknown")
    return undoable !== undefined ? null : (
      <p class="muted">To find the last deletion of this folder, the web UI needs etcd 3.5.13 or later.</p>
    );
  const start = (which: Exclude<keyof LastDeletion, "revision">): void =>
    restore(async (work) => {
      // The folder may have been filled and deleted again since the offer.
      const keys = ((await find(work)) ?? deletion)[which];
      return { keys, revision: keys.at(-1)!.revision, count: keys.length };
    });
  const { keys, withEarlier } = deletion;
  const when = [timeOf(samples, deletion.revision), `at revision ${formatCount(deletion.revision)}`];
  return (
    <div class="banner" role="status">
      <p>
        <b>This folder was deleted</b> {when.filter(Boolean).join(", ")}. It had {pluralize(keys.length, "key")}.
      </p>
      {mayWrite() && (
        <button type="button" class="primary" onClick={() => start("keys")}>
          Restore it as it was just before its deletion
        </button>
      )}
      {withEarlier.length > keys.length && (
        <p>
          Before that, it had lost{" "}
          <a href={linkTo("changes", { find: readable(name), until: String(keys.at(-1)!.revision) })}>
            {pluralize(withEarlier.length - keys.length, "other key")}
          </a>
          .{" "}
          {mayWrite() && (
            <button type="button" onClick={() => start("withEarlier")}>
              Restore all {pluralize(withEarlier.length, "key")}
            </button>
          )}
        </p>
      )}
    </div>
  );
}
