import { encodeUtf8 } from "../base/bytes.ts";
import type { Client } from "../client/client.ts";
import { toAddress } from "./text.ts";

/** The address for "Go to a key": that of the key, or of the folder with this name if only the folder exists. */
export async function findAddress(client: Client, text: string): Promise<string> {
  const folder = text.endsWith("/") ? text : `${text}/`;
  // After an error, the key's panel shows it.
  const [key, children] = await Promise.all([
    client.get(text, { countOnly: true, serializable: true }).catch(() => undefined),
    client.children(folder, { limit: 1, serializable: true }).catch(() => undefined),
  ]);
  return !key?.count && children?.entries.length ? `${toAddress(encodeUtf8(folder))}*` : toAddress(encodeUtf8(text));
}
