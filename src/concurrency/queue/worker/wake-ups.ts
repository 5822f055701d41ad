/** The watches that wake a worker. They only save time: a worker also reads everything every few seconds. */
import { StoreError } from "../../../base/errors.ts";
import type { KeyValue } from "../../../protocol/key-value.ts";
import type { ClientCallContext } from "../../call-context.ts";
import type { Folder } from "../format.ts";
import type { QueueHost } from "../host.ts";

const REOPEN_MS = 1_000;

/**
 * Calls `onChange` for each put in the folder, and in `workers/` also for each delete. Calls it without an argument if changes may
 * have been missed. Runs until the context ends. Throws only if the user may not watch. If `resumed` returns a promise, the
 * watch is closed until that resolves.
 */
export async function watchFolder(
  { client, format }: QueueHost,
  folder: Folder,
  context: ClientCallContext,
  onChange: (kv?: KeyValue) => void,
  resumed: () => Promise<void> | undefined = () => undefined,
): Promise<void> {
  const options = { prefix: true, noDelete: folder !== "workers", signal: context.signal };
  watching: while (context.ended === undefined) {
    try {
      await context.until(Promise.resolve(resumed()));
      await using watch = client.watch(format.folder(folder), options);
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
