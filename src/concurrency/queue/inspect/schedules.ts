/** What a queue stores of its schedules. The schedules themselves are only in the application's code. */
import type { RequestOptions } from "../../../client/kv.ts";
import { scheduleOf } from "../format.ts";
import type { QueueHost } from "../host.ts";

export interface StoredSchedule {
  readonly name: string;
  /** The expression and its zone, as the last writer had them. */
  readonly cron: string;
  /** The latest tick that was added, in Unix milliseconds. */
  readonly lastTickAt: number | undefined;
}

export async function storedSchedules({ client, format }: QueueHost, call: RequestOptions): Promise<StoredSchedule[]> {
  const { kvs } = await client.get(format.folder("schedules"), { prefix: true, ...call });
  return kvs.flatMap((kv) => {
    const stored = scheduleOf(kv);
    return stored ? { name: format.nameOfSchedule(kv), cron: stored.cron, lastTickAt: stored.last || undefined } : [];
  });
}

/** Returns false if there is no such schedule. A process that still calls it writes its key again. */
export async function removeSchedule(
  { client, format }: QueueHost,
  name: string,
  call: RequestOptions,
): Promise<boolean> {
  return (await client.delete(format.scheduleKey(name), call)).deleted > 0;
}
