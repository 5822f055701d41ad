/** The panel of a folder at a past revision: restores the keys that were deleted since. */
import { useState } from "preact/hooks";
import { prefixEnd } from "../protocol/range.ts";
import { deletedIn, findDeleted, unleased } from "./folder-operations.ts";
import { DeletedFolder, type FolderProps, useFolderPanel, useFolderTask, useRestore } from "./folder-restore.tsx";
import { Title } from "./key.tsx";
import { startOfBatches } from "./last-deletion.ts";
import { ErrorBanner, ReadOnlyNote, useSession } from "./session.tsx";
import { formatCount, pluralize, toAddress } from "./text.ts";

const ZERO_COUNTS = { scanned: 0, deleted: 0, leased: 0 };

export function PastFolder(props: FolderProps & { readonly revision: number }) {
  const { name, revision } = props;
  const { mayWrite } = useSession();
  const [found, setFound] = useState<
    typeof ZERO_COUNTS & { readonly isComplete?: true; readonly start?: number | undefined }
  >();
  const { error, run, signal, work } = useFolderTask(props, () => setFound(undefined));
  const restoring = useRestore(props);
  const restore: typeof restoring.start = (plan) => {
    // The counts are stale once the first key is back.
    setFound(undefined);
    return restoring.start(plan);
  };
  const findRestorable = (): Promise<void> =>
    run(async () => {
      const reading = { ...work, signal };
      let totals = ZERO_COUNTS;
      setFound(totals);
      for await (const { scanned, deleted } of findDeleted(reading, { revision })) {
        const free = (await unleased(reading, deleted, true)).length;
        totals = {
          scanned: totals.scanned + scanned,
          deleted: totals.deleted + free,
          leased: totals.leased + deleted.length - free,
        };
        setFound(totals);
      }
      const start = totals.deleted + totals.leased > 0 ? await startOfBatches(reading, revision) : undefined;
      setFound({ ...totals, isComplete: true, start });
    });
  const restoreFound = (): Promise<void> =>
    restore(async (work) => ({ keys: await deletedIn(work, [{ revision }]), revision }));

  return (
    <div class="panel" ref={useFolderPanel()}>
      <Title value={name} />
      <p class="metadata">The folder at revision {formatCount(revision)}</p>
      <ErrorBanner error={error} />
      {!restoring.isRunning && <DeletedFolder {...props} restore={restore} />}
      {!restoring.isRunning && found === undefined && (
        <button type="button" onClick={findRestorable}>
          Find deleted keys
        </button>
      )}
      {found !== undefined && (
        <p>
          {formatCount(found.deleted)} of {pluralize(found.scanned, "key")} {found.deleted === 1 ? "was" : "were"}{" "}
          deleted{found.isComplete ? "." : " …"}
          {found.leased > 0 && ` ${formatCount(found.leased)} more had a lease, and cannot be restored.`}
        </p>
      )}
      {found?.start !== undefined && (
        <p class="banner" role="status">
          A large deletion had already begun at this revision.{" "}
          <a href={`#/keys/${toAddress(name)}*?at=${found.start}`}>Go to the start of that deletion</a>
        </p>
      )}
      {!restoring.isRunning && found?.isComplete && found.deleted > 0 && mayWrite() && (
        <>
          <button type="button" onClick={restoreFound}>
            Restore {pluralize(found.deleted, "key")}
          </button>
          <p class="muted small">
            They get their values of this revision, without later changes. Existing keys are not overwritten.
          </p>
        </>
      )}
      {restoring.status}
      {!mayWrite() && <ReadOnlyNote name={name} rangeEnd={prefixEnd(name)} />}
    </div>
  );
}
