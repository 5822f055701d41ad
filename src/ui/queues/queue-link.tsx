/** Leads from a folder in Keys to the job queue that it belongs to. */
import { equalBytes } from "../../base/bytes.ts";
import type { Client } from "../../client/client.ts";
import { possibleFoldersOf, QueueFormat } from "../../concurrency/queue/format.ts";
import { useQuery } from "../session.tsx";
import { fromAddress, keyName, toAddress } from "../text.ts";

/** More than a queue has. */
const MAX_FOLDERS = 30;

/** Whether all that is directly below the name are folders of a queue, and one of them can hold jobs or workers. */
async function isQueue(client: Client, name: Uint8Array, signal: AbortSignal): Promise<boolean> {
  const options = { limit: MAX_FOLDERS, serializable: true, signal };
  const { entries } = await client.children(new QueueFormat(name).key(""), options);
  const folders = entries.map(({ key }) => possibleFoldersOf(key).find(({ queue }) => equalBytes(queue, name)));
  return folders.every((folder) => folder !== undefined) && folders.some(({ isIndex }) => isIndex);
}

/** The address of the queue that is this folder, or contains it. */
async function queueOf(client: Client, folder: Uint8Array, signal: AbortSignal): Promise<string | undefined> {
  for (const name of [folder.subarray(0, -1), possibleFoldersOf(folder).at(-1)?.queue])
    if (name !== undefined && name.length > 0 && (await isQueue(client, name, signal))) return toAddress(name);
  return undefined;
}

export function QueueLink({ folder }: { readonly folder: Uint8Array }) {
  const { response: address } = useQuery((client, signal) => queueOf(client, folder, signal), Infinity);
  return address === undefined ? null : (
    <a href={`#/queues/${address}`}>
      Open the job queue <span class="key">{keyName(fromAddress(address))}</span>
    </a>
  );
}
