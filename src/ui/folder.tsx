/** The panel of a folder at the current revision: deletes its keys, and undoes that. */
import { useState } from "preact/hooks";
import { prefixEnd } from "../protocol/range.ts";
import { isRunning } from "./deletions.ts";
import { countKeys } from "./folder-operations.ts";
import {
  DeletedFolder,
  type FolderProps,
  NotRestored,
  restoredText,
  useFolderPanel,
  useFolderTask,
  useRestore,
} from "./folder-restore.tsx";
import { Title } from "./key.tsx";
import { isEmpty } from "./last-deletion.ts";
import { Question } from "./question.tsx";
import { QueueLink } from "./queues/queue-link.tsx";
import { ErrorBanner, ReadOnlyNote, useQuery, useSession } from "./session.tsx";
import { pluralize, toAddress } from "./text.ts";

export function Folder(props: FolderProps) {
  const { name, revisions } = props;
  const { mayWrite, deletions } = useSession();
  const folder = toAddress(name);
  const deletion = deletions.byFolder.get(folder);
  /** The keys that the user is asked to delete. `seen` is absent until all are counted. */
  const [asked, setAsked] = useState<{ readonly count: number; readonly seen?: number }>();
  const { error, run, signal, work } = useFolderTask(props, () => setAsked(undefined));
  const restoring = useRestore(props);
  const { response: hasNoKeys } = useQuery(
    (client, signal) => isEmpty({ client, name, signal }),
    Infinity,
    revisions?.last,
    asked === undefined,
  );
  const ask = (): Promise<void> =>
    run(async () => {
      deletions.dismiss(folder);
      setAsked({ count: 0 });
      const counted = await countKeys({ ...work, signal }, (count) => setAsked({ count }));
      setAsked(counted.count > 0 ? counted : undefined);
    });
  const confirm = (seen: number): void => {
    setAsked(undefined);
    void deletions.delete(work, seen);
  };
  const { step, count = 0, parts = [], earlier, restoredCount, leftOut = [], hasConflict = false } = deletion ?? {};
  const isIdle = asked === undefined && !isRunning(deletion) && !restoring.isRunning;
  const isRoot = name.length === 0;

  return (
    <div class="panel" ref={useFolderPanel()}>
      <Title value={name} />
      <p class="metadata">
        {isRoot ? "All keys of the store." : "A folder: all keys with this prefix."}
        {hasNoKeys === true && " It is empty."}
        <QueueLink folder={name} />
      </p>
      <ErrorBanner error={error ?? deletion?.error} />
      {asked !== undefined && asked.seen === undefined && <p role="status">{pluralize(asked.count, "key")} so far …</p>}
      {asked?.seen !== undefined && (
        <Question role="status" cancel={() => setAsked(undefined)}>
          <p>
            <b>This deletes {pluralize(asked.count, "key")}.</b> Applications will no longer find them. You can restore
            them until the history is compacted. Keys attached to a lease cannot be restored.
          </p>
          <button type="button" class="danger" onClick={() => confirm(asked.seen!)}>
            Delete {pluralize(asked.count, "key")}
          </button>
          <button type="button" onClick={() => setAsked(undefined)}>
            Cancel
          </button>
        </Question>
      )}
      {hasConflict && (
        <Question cancel={() => deletions.dismiss(folder)}>
          <p>
            Conflict: another client changed or added a key in this folder.{" "}
            {step === "stopped" && parts.length > 0 ? "The deletion has stopped." : "Nothing was deleted."}
          </p>
          <button type="button" onClick={() => deletions.dismiss(folder)}>
            Cancel
          </button>
          <button type="button" class="danger" onClick={() => confirm(Infinity)}>
            Delete anyway
          </button>
        </Question>
      )}
      {asked === undefined && restoredCount === undefined && (step === "deleting" || parts.length > 0) && (
        <p role="status">
          {step === "stopped" && deletion?.error !== undefined && "At least "}
          {pluralize(count, "key")} deleted{step === "deleting" ? " …" : "."}
        </p>
      )}
      {asked === undefined && restoredCount !== undefined && (
        <p role="status">
          {`${restoredText(restoredCount)}${step === "restoring" ? " …" : "."}`}
          {step === "restored" &&
            restoredCount + leftOut.length < count &&
            !leftOut.some(({ isQueue }) => isQueue) &&
            !deletion?.isCompacted &&
            " The others were attached to a lease, or exist again."}
        </p>
      )}
      {asked === undefined && deletion?.isCompacted === true && (
        <p class="muted">
          The history was compacted, so {parts.length + (restoredCount ?? 0) > 0 ? "a part of " : ""}your deletion
          cannot be undone.
        </p>
      )}
      {asked === undefined && <NotRestored keys={leftOut} />}
      {isIdle && hasNoKeys === true && (
        // "Undo" covers the user's own deletion, but no later one.
        <DeletedFolder {...props} undoable={parts[0]?.revision} restore={restoring.start} />
      )}
      {restoring.status}
      {isIdle && parts.length === 0 && earlier !== undefined && (
        <button type="button" onClick={() => deletions.undo(work)}>
          Undo the earlier deletion of {pluralize(earlier.count, "key")}
        </button>
      )}
      {isIdle && parts.length > 0 && (
        <button type="button" onClick={() => deletions.undo(work)}>
          Undo
        </button>
      )}{" "}
      {isIdle && hasNoKeys === false && !hasConflict && !isRoot && mayWrite(name, prefixEnd(name)) && (
        <button type="button" onClick={ask}>
          Delete this folder
        </button>
      )}
      {!isRoot && <ReadOnlyNote name={name} rangeEnd={prefixEnd(name)} />}
    </div>
  );
}
