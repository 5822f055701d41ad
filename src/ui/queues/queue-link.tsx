/** Leads from a folder in Keys to the job queue that it belongs to. */
import type { Client } from "../../client/client.ts";
import { useQuery } from "../session.tsx";
import { fromAddress, keyName, toAddress } from "../text.ts";

/** Each job and each worker has a key in one of these folders. */
const INDEX_FOLDERS = ["ready", "delayed", "inbox", "held", "next", "running", "failed", "workers"];
const FOLDERS = [...INDEX_FOLDERS, "at", "data", "heads", "tails"];

async function isQueue(client: Client, address: string, signal: AbortSignal): Promise<boolean> {
  const options = { limit: FOLDERS.length + 1, serializable: true, signal };
  const { entries } = await client.children(fromAddress(`${address}/`), options);
  const names = entries.map(({ key, isFolder }) => (isFolder ? toAddress(key).split("/").at(-2)! : ""));
  return names.every((name) => FOLDERS.includes(name)) && names.some((name) => INDEX_FOLDERS.includes(name));
}

/** The address of the queue that is this folder, or contains it. */
async function queueOf(client: Client, folder: Uint8Array, signal: AbortSignal): Promise<string | undefined> {
  const parts = toAddress(folder).split("/");
  const inner = parts.findLastIndex((part) => FOLDERS.includes(part));
  for (const end of inner > 0 ? [-1, inner] : [-1]) {
    const address = parts.slice(0, end).join("/");
    if (address !== "" && (await isQueue(client, address, signal))) return address;
  }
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
