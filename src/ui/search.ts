/**
 * Substring search in key names. The browser does the matching, and reads the keys in small pages, so that no member is
 * busy for long.
 */
import { useEffect, useState } from "preact/hooks";
import { EMPTY } from "../base/bytes.ts";
import type { Client } from "../client/client.ts";
import { useSession } from "./session.tsx";
import { keyName, NO_KEY } from "./text.ts";

const FOUND_MAX = 100;
/** Debounce: the search begins after this long without typing. */
const TYPING_MS = 250;

export interface Found {
  readonly keys: readonly Uint8Array[];
  /** How many keys were scanned. */
  readonly looked: number;
  readonly state: "looks" | "done" | "full";
  readonly error?: Error;
}

async function find(
  client: Client,
  part: string,
  revision: number | undefined,
  signal: AbortSignal,
  tell: (found: Found) => void,
): Promise<void> {
  const wanted = part.toLowerCase();
  const keys: Uint8Array[] = [];
  let looked = 0;
  let after: Uint8Array = EMPTY;
  for (let more = true; more && keys.length < FOUND_MAX; ) {
    const page = await client.children("", {
      separator: NO_KEY,
      startAfter: after,
      revision,
      serializable: true,
      signal,
    });
    for (const { key } of page.entries) {
      const name = keyName(key);
      // The tree already shows the keys with this prefix.
      if (name.toLowerCase().includes(wanted) && !name.startsWith(part)) keys.push(key);
    }
    looked += page.entries.length;
    after = page.entries.at(-1)?.key ?? after;
    more = page.more;
    tell({
      keys: keys.slice(0, FOUND_MAX),
      looked,
      state: keys.length >= FOUND_MAX ? "full" : more ? "looks" : "done",
    });
  }
}

/** The keys that contain `part`, but do not begin with it. */
export function useSearch(part: string, revision: number | undefined): Found | undefined {
  const { client } = useSession();
  const [found, setFound] = useState<Found>();
  useEffect(() => {
    setFound(undefined);
    if (part === "") return undefined;
    const over = new AbortController();
    let last: Found = { keys: [], looked: 0, state: "looks" };
    const tell = (now: Found): void => {
      last = now;
      if (!over.signal.aborted) setFound(now);
    };
    const timer = setTimeout(() => {
      tell(last);
      find(client, part, revision, over.signal, tell).catch((error) => tell({ ...last, error }));
    }, TYPING_MS);
    return () => {
      clearTimeout(timer);
      over.abort();
    };
  }, [client, part, revision]);
  return found;
}
