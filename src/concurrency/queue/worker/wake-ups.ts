/** The watches that wake a worker. They only save time: a worker also reads everything every few seconds. */
import { StoreError } from "../../../base/errors.ts";
import type { ClientView } from "../../../client/namespace.ts";
import type { KeyValue } from "../../../protocol/key-value.ts";
import type { ClientCallContext } from "../../call-context.ts";

const REOPEN_MS = 1_000;

interface Options {
  readonly withDeletes?: boolean;
  /** If this returns a promise, the watch is closed until that resolves. */
  readonly resumed?: () => Promise<void> | undefined;
}

/**
 * Calls `onChange` for each put, and without an argument if changes may have been missed. Runs until the context ends. Throws
 * only if the user may not watch.
 */
export async function watchPrefix(
  client: ClientView,
  prefix: Uint8Array,
  context: ClientCallContext,
  onChange: (kv?: KeyValue) => void,
  { withDeletes = false, resumed = () => undefined }: Options = {},
): Promise<void> {
  const options = { prefix: true, noDelete: !withDeletes, signal: context.signal };
  watching: while (context.ended === undefined) {
    try {
      await context.until(Promise.resolve(resumed()));
      await using watch = client.watch(prefix, options);
      await watch.opened();
      onChange();
      for await (const { events } of watch) {
        for (const { kv } of events) onChange(kv);
        if (resumed() !== undefined) continue watching;
      }
    } catch (error) {
      if (StoreError.is(error, "PERMISSION_DENIED")) throw error;
    }
    await context.pause(REOPEN_MS);
  }
}
