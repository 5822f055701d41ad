/**
 * Substring search in key names. The browser does the matching, and reads the keys in small pages, so that no member is
 * busy for long.
 */
import { useEffect, useRef, useState } from "preact/hooks";
import { decodeUtf8, EMPTY } from "../base/bytes.ts";
import type { Client } from "../client/client.ts";
import { RETRY_MS, useSession } from "./session.tsx";
import { keyName, NO_KEY } from "./text.ts";

const MAX_RESULTS = 100;
/** Debounce: the search begins after this long without typing. */
const DEBOUNCE_MS = 250;
/** A search reads all names. So before it is repeated, it pauses this many times as long as it took. */
const PAUSE_FACTOR = 10;

export interface SearchResult {
  readonly keys: readonly Uint8Array[];
  /** How many keys were scanned. */
  readonly scanned: number;
  readonly state: "searching" | "done" | "full";
  readonly error?: Error;
}

/** An accent is either a part of its letter, or a character of its own. Both look the same. */
const folded = (text: string): string => text.toLowerCase().normalize("NFC");

async function find(
  client: Client,
  part: string,
  revision: number | undefined,
  signal: AbortSignal,
  report: (found: SearchResult) => void,
): Promise<void> {
  const wanted = folded(part);
  const keys: Uint8Array[] = [];
  let scanned = 0;
  let startAfter: Uint8Array = EMPTY;
  for (let more = true; more && keys.length < MAX_RESULTS;) {
    const page = await client.children("", {
      separator: NO_KEY,
      startAfter,
      revision,
      serializable: true,
      signal,
    });
    for (const { key } of page.entries) {
      const text = decodeUtf8(key);
      // The tree already shows the keys with this prefix.
      if (text.startsWith(part)) continue;
      if (folded(text).includes(wanted) || keyName(key).includes(wanted)) keys.push(key);
    }
    scanned += page.entries.length;
    startAfter = page.entries.at(-1)?.key ?? startAfter;
    more = page.more;
    report({
      keys: keys.slice(0, MAX_RESULTS),
      scanned,
      state: keys.length >= MAX_RESULTS ? "full" : more ? "searching" : "done",
    });
  }
}

/** The keys that contain `part`, but do not begin with it. Without `past`, it searches again when `newest` changes. */
export function useSearch(
  part: string,
  past: number | undefined,
  newest: number | undefined,
): SearchResult | undefined {
  const { client } = useSession();
  const [found, setFound] = useState<SearchResult>();
  const revision = useRef<number | undefined>(undefined);
  revision.current = past ?? newest;
  useEffect(() => {
    setFound(undefined);
    if (part === "") return undefined;
    const unmounted = new AbortController();
    let timer: ReturnType<typeof setTimeout>;
    let last: SearchResult = { keys: [], scanned: 0, state: "searching" };
    /** The revision of the last complete search. */
    let searched: number | undefined;
    const report = (now: SearchResult): void => {
      // The results of a complete search stay until the next one is complete too.
      if (last.state !== "searching" && now.state === "searching") return;
      last = now;
      if (!unmounted.signal.aborted) setFound(now);
    };
    const search = async (): Promise<void> => {
      const [wanted, startedAt] = [revision.current, performance.now()];
      let pauseMs = DEBOUNCE_MS;
      try {
        if (wanted !== searched) {
          report(last);
          await find(client, part, past, unmounted.signal, report);
          searched = wanted;
          pauseMs += PAUSE_FACTOR * (performance.now() - startedAt);
        }
      } catch (error) {
        report({ ...last, error: error as Error });
        pauseMs = RETRY_MS;
      }
      if (!unmounted.signal.aborted) timer = setTimeout(search, pauseMs);
    };
    timer = setTimeout(search, DEBOUNCE_MS);
    return () => {
      clearTimeout(timer);
      unmounted.abort();
    };
  }, [client, part, past]);
  return found;
}
