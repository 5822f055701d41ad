/** Notices a frozen member. Its connection stays open, and requests time out only after a minute. */
import { useEffect, useState } from "preact/hooks";
import { StoreError } from "../base/errors.ts";
import type { Client } from "../client/client.ts";

const INTERVAL_MS = 3_000;
/** After this long without a response, the views are marked as stale. */
const SILENCE_MS = 3_000;

/** When the member last responded, as Unix time in milliseconds. `undefined` while it responds. */
export function useSilentSince(client: Client | undefined): number | undefined {
  const [silentSince, setSilentSince] = useState<number>();
  useEffect(() => {
    setSilentSince(undefined);
    if (client === undefined) return undefined;
    const unmounted = new AbortController();
    const { signal } = unmounted;
    let respondedAt = Date.now();
    let timer: ReturnType<typeof setTimeout>;
    const beat = async (): Promise<void> => {
      timer = setTimeout(() => setSilentSince(respondedAt), SILENCE_MS);
      const hasResponded = await client.request({ kind: "status" }, { signal }).then(
        () => true,
        (error: unknown) => StoreError.is(error, "PERMISSION_DENIED") || StoreError.is(error, "UNAUTHENTICATED"),
      );
      if (signal.aborted) return;
      clearTimeout(timer);
      if (hasResponded) respondedAt = Date.now();
      setSilentSince(hasResponded ? undefined : respondedAt);
      timer = setTimeout(beat, INTERVAL_MS);
    };
    timer = setTimeout(beat, INTERVAL_MS);
    return () => {
      unmounted.abort();
      clearTimeout(timer);
    };
  }, [client]);
  return silentSince;
}
