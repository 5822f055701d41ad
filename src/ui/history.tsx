/** The list of a key's versions. */
import { useState } from "preact/hooks";
import type { StoredKeyValue } from "../client/kv.ts";
import { Difference } from "./diff.tsx";
import { isLeased } from "./editor.tsx";
import { type KeyDetails, VERSIONS_PER_PAGE, withOlder } from "./key-history.ts";
import { linkTo, useQueryParam } from "./location.ts";
import { type RevisionSample, timeOf } from "./revision-times.ts";
import { ErrorBanner, useSession, useUnmounted } from "./session.tsx";
import { displayValue, formatCount, toAddress } from "./text.ts";

interface RestoreProps {
  readonly version: StoredKeyValue;
  readonly newest: StoredKeyValue | undefined;
  readonly restore: (version: StoredKeyValue) => void;
  readonly class?: string;
}

/** A version that had a lease gets the lease that its key has now. Without one, it would never expire. */
export function Restore({ version, newest, restore, class: className }: RestoreProps) {
  if (version.modRevision === newest?.modRevision) return null;
  if (isLeased(version) && !isLeased(newest)) return <span class="muted">had a lease, cannot be restored</span>;
  return (
    <button type="button" class={className} onClick={() => restore(version)}>
      Restore
    </button>
  );
}

interface HistoryProps {
  readonly name: Uint8Array;
  readonly known: KeyDetails;
  /** The list with its older pages. Without it, the list follows the key. */
  readonly paged: KeyDetails | undefined;
  readonly page: (paged: KeyDetails | undefined) => void;
  readonly past: number | undefined;
  /** The oldest revision that the store has. */
  readonly first: number;
  readonly samples: readonly RevisionSample[];
  readonly reveals: boolean;
  readonly restore: RestoreProps["restore"] | undefined;
  /** Called when the user follows the link of a version. */
  readonly onOpen: () => void;
}

export function History({ name, known, paged, page, past, first, samples, reveals, restore, onOpen }: HistoryProps) {
  const { client, isMasked, isStale } = useSession();
  const signal = useUnmounted();
  const [find] = useQueryParam("find");
  const [isReading, setReading] = useState(false);
  const [error, setError] = useState<Error>();
  const shown = paged ?? known;
  const { history, older } = shown;
  const text = (of: StoredKeyValue | undefined): string =>
    of === undefined ? "" : displayValue(of.key, of.value, reveals).text;
  const last = history.at(-1);
  const showOlder = async (): Promise<void> => {
    setReading(true);
    setError(undefined);
    const read = (from: KeyDetails, findsDeletions: boolean) =>
      withOlder(client, name, from, { serializable: isStale, findsDeletions, signal });
    try {
      // The search for a deletion may be slow, or fail. So the versions since the key's creation come first.
      const part = await read(shown, false);
      page(part);
      if (part.older === "unread" && part.history.length < history.length + VERSIONS_PER_PAGE)
        page(await read(part, true));
    } catch (reason) {
      setError(reason as Error);
    }
    setReading(false);
  };
  return (
    <>
      {known.history[0]?.kv.modRevision !== history[0]?.kv.modRevision && (
        <p>
          <button type="button" class="link" onClick={() => page(undefined)}>
            Show newer changes
          </button>
        </p>
      )}
      <ol class="history">
        {history.map(({ type, kv, prevKv, expired }, i) => {
          const isPut = type === "put";
          // A deleted key has its last value in the revision before. A compaction keeps the version that is current then.
          const at = isPut ? Math.max(kv.modRevision, first) : kv.modRevision - 1;
          const revision = `revision ${formatCount(kv.modRevision)}`;
          const isStored = at >= first && at < (history[i - 1]?.kv.modRevision ?? Infinity);
          return (
            <li key={kv.modRevision} class={isPut ? "" : "deleted"}>
              <div class="event-header">
                <b>
                  {isPut
                    ? kv.version === 1
                      ? "created"
                      : `version ${kv.version}`
                    : expired
                      ? "lease expired"
                      : "deleted"}
                </b>
                <span class="muted">{timeOf(samples, kv.modRevision)}</span>
                {isStored ? (
                  <a
                    href={linkTo(`keys/${toAddress(name)}`, { find, at: String(at) })}
                    aria-current={isPut && at === past ? "true" : undefined}
                    onClick={onOpen}
                  >
                    {revision}
                  </a>
                ) : (
                  <span class="muted">{revision}</span>
                )}
                {restore !== undefined && isPut && (
                  <Restore class="link" version={kv} newest={known.kv} restore={restore} />
                )}
              </div>
              {!isMasked && (
                <Difference
                  before={() => text(prevKv)}
                  after={() => text(isPut ? kv : undefined)}
                  inputs={[prevKv?.modRevision, reveals]}
                  same={prevKv === undefined ? "an empty value" : "no visible change (a hidden secret may differ)"}
                />
              )}
            </li>
          );
        })}
      </ol>
      <ErrorBanner error={error} />
      {older === "unread" ? (
        <button type="button" class="link" disabled={isReading} onClick={showOlder}>
          {last?.prevKv !== undefined ? "Show older changes" : "Search for older changes"}
        </button>
      ) : older === "loading" ? null : last !== undefined && last.kv.version !== 1 ? (
        <p class="muted small">Older versions were compacted and are no longer available.</p>
      ) : (
        first > 1 && <p class="muted small">The store has no history before revision {formatCount(first)}.</p>
      )}
    </>
  );
}
