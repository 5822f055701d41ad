/** The folder panel: deletes a folder's keys, and restores keys that were deleted after an earlier revision. */
import { useRef, useState } from "preact/hooks";
import { prefixEnd } from "../protocol/range.ts";
import { isRunning } from "./deletions.ts";
import { countKeys, earlierDeletes, findDeleted, type PastKey, restore, unleased } from "./folder-operations.ts";
import { Title } from "./key.tsx";
import { useQueryParam } from "./location.ts";
import { longWrite, reportUnseen } from "./long-writes.ts";
import { QueueLink } from "./queues/queue-link.tsx";
import { ErrorBanner, ReadOnlyNote, useFocus, useSession, useUnmounted } from "./session.tsx";
import { formatCount, keyName, pluralize, toAddress } from "./text.ts";

const ZERO_COUNTS = { scanned: 0, deleted: 0, leased: 0 };

interface FolderProps {
  readonly name: Uint8Array;
  /** Called with the revision of each change that is made here. */
  readonly changed: (revision: number) => void;
}

const restoredText = (count: number): string => `${pluralize(count, "key")} restored`;

const TOO_LARGE = "too large for a write that cannot overwrite a new value";

function TooLarge({ keys }: { readonly keys: readonly PastKey[] }) {
  return keys.length === 0 ? null : (
    <div class="banner" role="alert">
      <p>
        Not restored, because {TOO_LARGE}. Copy each with <code>quorate get --rev</code> and <code>quorate put</code>:
      </p>
      {keys.map(({ key, revision }) => (
        <p key={`${revision} ${toAddress(key)}`}>
          <a class="key" href={`#/keys/${toAddress(key)}?at=${revision}`}>
            {keyName(key)}
          </a>{" "}
          at revision {revision}
        </p>
      ))}
    </div>
  );
}

/** The context for folder operations. `signal` aborts when the component unmounts. Only reads use it. */
function useFolderContext(folder: FolderProps, failed: () => void) {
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
  const container = useRef<HTMLDivElement>(null);
  // Focus a harmless button, so that pressing Enter twice deletes nothing.
  useFocus(container, "button:not(.danger)");
  return { error, run, container, signal, work: { ...folder, client } };
}

/** A folder at the current revision. */
export function Folder({ name, changed }: FolderProps) {
  const { mayWrite, deletions } = useSession();
  const folder = toAddress(name);
  const deletion = deletions.byFolder.get(folder);
  /** The keys that the user is asked to delete. `seen` is absent until all are counted. */
  const [asked, setAsked] = useState<{ readonly count: number; readonly seen?: number }>();
  const { error, run, container, signal, work } = useFolderContext({ name, changed }, () => setAsked(undefined));
  const ask = (): Promise<void> =>
    run(async () => {
      deletions.dismiss(folder);
      setAsked({ count: 0 });
      setAsked(await countKeys({ ...work, signal }, (count) => setAsked({ count })));
    });
  const confirm = (seen: number): void => {
    setAsked(undefined);
    void deletions.delete(work, seen);
  };
  const { step, count = 0, parts = [], earlier, restoredCount, tooLarge = [], hasConflict = false } = deletion ?? {};
  const isIdle = asked === undefined && !isRunning(deletion);
  const isRoot = name.length === 0;

  return (
    <div class="panel" ref={container}>
      <Title value={name} />
      <p class="metadata">
        {isRoot ? "All keys of the store." : "A folder: all keys with this prefix."}
        <QueueLink folder={name} />
      </p>
      <ErrorBanner error={error ?? deletion?.error} />
      {asked !== undefined && asked.seen === undefined && <p role="status">{pluralize(asked.count, "key")} so far …</p>}
      {asked?.seen !== undefined && (
        <div class="banner" role="status">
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
        </div>
      )}
      {hasConflict && (
        <div class="banner" role="alert">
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
        </div>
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
            restoredCount + tooLarge.length < count &&
            " The others were attached to a lease, or exist again."}
        </p>
      )}
      {asked === undefined && <TooLarge keys={tooLarge} />}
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
      {isIdle && !hasConflict && !isRoot && mayWrite(name, prefixEnd(name)) && (
        <button type="button" onClick={ask}>
          Delete this folder
        </button>
      )}
      {!isRoot && <ReadOnlyNote name={name} rangeEnd={prefixEnd(name)} />}
    </div>
  );
}

interface PastFolderProps extends FolderProps {
  readonly revision: number;
  /** Called with a message that says what was restored. */
  readonly restored: (what: string) => void;
}

export function PastFolder({ name, revision, changed, restored }: PastFolderProps) {
  const { mayWrite, deletions } = useSession();
  const [found, setFound] = useState<typeof ZERO_COUNTS>();
  const [step, setStep] = useState<"idle" | "searching" | "found" | "restoring">("idle");
  /** The deletes just before this revision. "unknown": they could not be read. */
  const [earlier, setEarlier] = useState<{ readonly count: number; readonly before: number } | "unknown">();
  const [tooLarge, setTooLarge] = useState<readonly PastKey[]>([]);
  const [, setAt] = useQueryParam("at");
  /** How many keys were restored since the last search. */
  const [restoredCount, setRestoredCount] = useState<number>();
  const { error, run, container, signal, work } = useFolderContext({ name, changed }, () => {
    // Some keys may have been restored already.
    setFound(undefined);
    setStep("idle");
  });

  const findRestorable = (): Promise<void> =>
    run(async () => {
      setStep("searching");
      setRestoredCount(undefined);
      setTooLarge([]);
      const reading = { ...work, signal };
      let totals = ZERO_COUNTS;
      for await (const { scanned, deleted } of findDeleted(reading, { revision })) {
        const free = (await unleased(reading, deleted, revision, true)).length;
        totals = {
          scanned: totals.scanned + scanned,
          deleted: totals.deleted + free,
          leased: totals.leased + deleted.length - free,
        };
        setFound(totals);
      }
      setFound(totals);
      const hasLater = totals.deleted + totals.leased > 0;
      setEarlier(await earlierDeletes(reading, revision, hasLater).catch(() => "unknown" as const));
      setStep("found");
    });
  const write = (): Promise<void> =>
    run(async () => {
      setStep("restoring");
      const what = `The restore of ${keyName(name) || "all keys"}`;
      const { count, tooLarge } = await longWrite(() => restore(work, [{ revision }], setRestoredCount), {
        what,
        closed: signal,
      });
      deletions.restoredAt(toAddress(name), revision);
      if (tooLarge.length === 0) return void (signal.aborted || restored(restoredText(count)));
      if (signal.aborted)
        reportUnseen(`${what} has left out ${tooLarge.map(({ key }) => keyName(key)).join(", ")}: ${TOO_LARGE}.`);
      setTooLarge(tooLarge);
      setFound(undefined);
      setStep("idle");
    });

  return (
    <div class="panel" ref={container}>
      <Title value={name} />
      <p class="metadata">The folder at revision {formatCount(revision)}</p>
      <ErrorBanner error={error} />
      {step === "idle" && (
        <button type="button" onClick={findRestorable}>
          Find deleted keys
        </button>
      )}
      {found !== undefined && (
        <p>
          {formatCount(found.deleted)} of {pluralize(found.scanned, "key")} {found.deleted === 1 ? "was" : "were"}{" "}
          deleted.
          {found.leased > 0 && ` ${formatCount(found.leased)} more had a lease, and cannot be restored.`}
        </p>
      )}
      {step === "found" && earlier === "unknown" && (
        <p class="muted">Keys that were deleted before this revision are not counted.</p>
      )}
      {step === "found" && typeof earlier === "object" && earlier.count > 0 && (
        <div class="banner" role="status">
          <p>
            <b>This revision may lie inside a deletion.</b> The folder had already lost{" "}
            {pluralize(earlier.count, "key")} just before it.
          </p>
          <button type="button" onClick={() => setAt(String(earlier.before))}>
            Go back to revision {formatCount(earlier.before)}
          </button>
        </div>
      )}
      {step === "found" && !mayWrite() && <ReadOnlyNote name={name} rangeEnd={prefixEnd(name)} />}
      {step === "found" && found !== undefined && found.deleted > 0 && mayWrite() && (
        <>
          <button type="button" class="primary" onClick={write}>
            Restore {pluralize(found.deleted, "key")}
          </button>
          <p class="muted small">Existing keys are not overwritten.</p>
        </>
      )}
      {restoredCount !== undefined && (
        <p role="status">{`${restoredText(restoredCount)}${step === "restoring" ? " …" : "."}`}</p>
      )}
      <TooLarge keys={tooLarge} />
    </div>
  );
}
