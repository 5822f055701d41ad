/** The folder panel: deletes a folder's keys, and restores keys that were deleted after an earlier revision. */
import { useEffect, useRef, useState } from "preact/hooks";
import { compareBytes, EMPTY } from "../base/bytes.ts";
import type { Client } from "../client/client.ts";
import type { StoredKeyValue } from "../client/kv.ts";
import { compare, op } from "../client/txn.ts";
import { following, prefixEnd } from "../protocol/range.ts";
import { Title } from "./key.tsx";
import { ErrorBanner, useFocus, useSession } from "./session.tsx";
import { formatCount, NO_KEY, pluralize, toAddress } from "./text.ts";

/** etcd allows at most 128 operations and 1.5 MiB in a transaction. */
const MAX_TXN_KEYS = 100;
const MAX_TXN_BYTES = 1 << 20;
/** How many keys are counted or deleted at once. */
const BATCH_KEYS = 1_000;
/** A member rejects reads while more than 16 MiB of responses are in flight. Ten values of 1.5 MiB fit. */
const READ_CONCURRENCY = 10;

/** Leased keys are not restored, because without their lease they would never expire. */
const ZERO_COUNTS = { scanned: 0, deleted: 0, leased: 0 };

interface FolderProps {
  readonly name: Uint8Array;
  /** Called with the revision of each change that is made here. */
  readonly changed: (revision: number) => void;
}

interface FolderContext extends FolderProps {
  readonly client: Client;
  readonly signal: AbortSignal;
}

/** The keys after `startAfter`, up to and including `last`. Without these two, the whole folder. */
interface KeySpan {
  readonly after?: Uint8Array;
  readonly last?: Uint8Array;
  readonly revision?: number;
}

/** Reads the keys, without values, in batches. */
async function* keyBatches(
  { client, name, signal }: FolderContext,
  limit: number,
  { after = EMPTY, last, revision }: KeySpan = {},
) {
  for (let more = true; more; ) {
    const page = await client.children(name, { separator: NO_KEY, startAfter: after, limit, revision, signal });
    const all = page.entries.map(({ key }) => key);
    const keys = last === undefined ? all : all.filter((key) => compareBytes(key, last) <= 0);
    if (keys.length > 0) yield { after, keys };
    after = keys.at(-1) ?? after;
    more = page.more && keys.length === all.length;
  }
}

/** Reads the keys that a range had, and finds those that no longer exist. */
async function* findDeleted(work: FolderContext, part: KeySpan) {
  const find = (key: Uint8Array) => op.get(key, { countOnly: true });
  for await (const { keys } of keyBatches(work, MAX_TXN_KEYS, part)) {
    const finds = work.client.txn({ signal: work.signal }).then(...keys.map(find));
    const { results } = await finds.commit();
    yield { scanned: keys.length, deleted: keys.filter((_, i) => results[i]?.count === 0) };
  }
}

/** The keys that had no lease. */
async function unleased(
  { client, signal }: FolderContext,
  keys: readonly Uint8Array[],
  revision?: number,
  keysOnly = false,
) {
  const found: StoredKeyValue[] = [];
  for (let i = 0; i < keys.length; i += READ_CONCURRENCY) {
    const gets = keys.slice(i, i + READ_CONCURRENCY).map((key) => client.get(key, { revision, keysOnly, signal }));
    for (const { kvs } of await Promise.all(gets)) found.push(...kvs.filter(({ lease }) => lease === 0n));
  }
  return found;
}

/** The bytes that a key-value takes in a transaction. The key appears twice: in the compare and in the put. */
const sizeOf = ({ key, value }: StoredKeyValue): number => 2 * key.length + value.length;

/** Writes only keys that still do not exist. */
async function restoreKeys(
  { client, signal, changed }: FolderContext,
  kvs: readonly StoredKeyValue[],
): Promise<number> {
  let count = 0;
  for (let left = kvs; left.length > 0; ) {
    let [size, bytes] = [0, 0];
    while (size < left.length && (size === 0 || bytes + sizeOf(left[size]!) <= MAX_TXN_BYTES)) {
      bytes += sizeOf(left[size]!);
      size += 1;
    }
    const put = ({ key, value }: StoredKeyValue) => op.txn([compare.version(key, "=", 0)], [op.put(key, value)]);
    const puts = client.txn({ signal }).then(...left.slice(0, size).map(put));
    const { results, header } = await puts.commit();
    changed(header.revision);
    count += results.filter(({ succeeded }) => succeeded).length;
    left = left.slice(size);
  }
  return count;
}

/** Restores the deleted keys. Reports the count so far, and returns the total. */
async function restore(
  work: FolderContext,
  parts: readonly KeySpan[],
  onProgress: (count: number) => void,
): Promise<number> {
  let count = 0;
  for (const part of parts) {
    for await (const { deleted } of findDeleted(work, part)) {
      count += await restoreKeys(work, await unleased(work, deleted, part.revision));
      onProgress(count);
    }
  }
  return count;
}

const restoredText = (count: number): string => `${pluralize(count, "key")} restored`;

/** The context for folder operations. They are cancelled when the component unmounts. */
function useFolderContext(folder: FolderProps, failed: () => void) {
  const { client } = useSession();
  const [error, setError] = useState<Error>();
  const unmounted = useRef(new AbortController());
  useEffect(() => () => unmounted.current.abort(), []);
  const { signal } = unmounted.current;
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
  return { error, run, container, work: { ...folder, client, signal } };
}

/**
 * The deleted ranges by folder, with the revisions before the deletion. So "Undo" is still offered when the user comes
 * back.
 */
export const deletions = new Map<string, { readonly count: number; readonly parts: readonly KeySpan[] }>();

/** A folder at the current revision. */
export function Folder({ name, changed }: FolderProps) {
  const { mayWrite } = useSession();
  const folder = toAddress(name);
  const before = deletions.get(folder);
  const [count, setCount] = useState(before?.count ?? 0);
  const [step, setStep] = useState<"idle" | "counting" | "confirming" | "deleting" | "done" | "restoring">(
    before ? "done" : "idle",
  );
  /** How many of the deleted keys were restored. */
  const [restoredCount, setRestoredCount] = useState<number>();
  const { error, run, container, work } = useFolderContext({ name, changed }, () =>
    setStep(deletions.has(folder) ? "done" : "idle"),
  );

  /** Counts the keys, and deletes them if `deletes`. */
  const go = (deletes: boolean): Promise<void> =>
    run(async () => {
      setStep(deletes ? "deleting" : "counting");
      setRestoredCount(undefined);
      let done = 0;
      setCount(done);
      // A member applies each delete without yielding, so the batches must be small.
      for await (const { after, keys } of keyBatches(work, BATCH_KEYS)) {
        if (deletes) {
          const last = keys.at(-1)!;
          const { header } = await work.client.delete(keys[0]!, { rangeEnd: following(last), signal: work.signal });
          const parts = [...(deletions.get(folder)?.parts ?? []), { after, last, revision: header.revision - 1 }];
          deletions.set(folder, { count: done + keys.length, parts });
          changed(header.revision);
        }
        done += keys.length;
        setCount(done);
      }
      setStep(deletes ? "done" : "confirming");
    });
  const undo = (): Promise<void> =>
    run(async () => {
      setStep("restoring");
      await restore(work, deletions.get(folder)!.parts, setRestoredCount);
      deletions.delete(folder);
      setStep("idle");
    });

  return (
    <div class="panel" ref={container}>
      <Title value={name} />
      <p class="metadata">A folder: all keys with this prefix.</p>
      <ErrorBanner error={error} />
      {step === "counting" && <p role="status">{pluralize(count, "key")} so far …</p>}
      {step === "confirming" && (
        <div class="banner" role="status">
          <p>
            <b>This deletes {pluralize(count, "key")}.</b> Applications will no longer find them. You can restore them
            until the history is compacted. Keys attached to a lease cannot be restored.
          </p>
          <button type="button" class="danger" onClick={() => go(true)}>
            Delete {pluralize(count, "key")}
          </button>
          <button type="button" onClick={() => setStep("idle")}>
            Cancel
          </button>
        </div>
      )}
      {(step === "deleting" || step === "done") && (
        <p role="status">
          {pluralize(count, "key")} deleted{step === "deleting" ? " …" : "."}
        </p>
      )}
      {restoredCount !== undefined && (
        <p role="status">
          {`${restoredText(restoredCount)}${step === "restoring" ? " …" : "."}`}
          {step === "idle" && restoredCount < count && " The others were attached to a lease, or exist again."}
        </p>
      )}
      {step === "done" && (
        <button type="button" onClick={undo}>
          Undo
        </button>
      )}
      {step === "idle" && mayWrite(name, prefixEnd(name)) && (
        <button type="button" onClick={() => go(false)}>
          Delete this folder
        </button>
      )}
    </div>
  );
}

interface PastFolderProps extends FolderProps {
  readonly revision: number;
  /** Called with a message that says what was restored. */
  readonly restored: (what: string) => void;
}

export function PastFolder({ name, revision, changed, restored }: PastFolderProps) {
  const { mayWrite } = useSession();
  const [found, setFound] = useState<typeof ZERO_COUNTS>();
  const [step, setStep] = useState<"idle" | "searching" | "found" | "restoring">("idle");
  /** How many keys were restored since the last search. */
  const [restoredCount, setRestoredCount] = useState<number>();
  const { error, run, container, work } = useFolderContext({ name, changed }, () => {
    // Some keys may have been restored already.
    setFound(undefined);
    setStep("idle");
  });

  const findRestorable = (): Promise<void> =>
    run(async () => {
      setStep("searching");
      setRestoredCount(undefined);
      let totals = ZERO_COUNTS;
      for await (const { scanned, deleted } of findDeleted(work, { revision })) {
        const free = (await unleased(work, deleted, revision, true)).length;
        totals = {
          scanned: totals.scanned + scanned,
          deleted: totals.deleted + free,
          leased: totals.leased + deleted.length - free,
        };
        setFound(totals);
      }
      setStep("found");
    });
  const write = (): Promise<void> =>
    run(async () => {
      setStep("restoring");
      const count = await restore(work, [{ revision }], setRestoredCount);
      deletions.delete(toAddress(name));
      restored(restoredText(count));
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
      {step === "found" && found!.deleted > 0 && mayWrite() && (
        <>
          <button type="button" class="primary" onClick={write}>
            Restore {pluralize(found!.deleted, "key")}
          </button>
          <p class="muted small">Existing keys are not overwritten.</p>
        </>
      )}
      {restoredCount !== undefined && (
        <p role="status">{`${restoredText(restoredCount)}${step === "restoring" ? " …" : "."}`}</p>
      )}
    </div>
  );
}
