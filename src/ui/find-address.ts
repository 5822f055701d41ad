import { encodeUtf8 } from "../base/bytes.ts";
import type { Client } from "../client/client.ts";
import { toAddress } from "./text.ts";

/** The address of the key with this name, or else of the folder. `undefined` if neither exists. */
async function existingAddress(client: Client, text: string): Promise<string | undefined> {
  const folder = text.endsWith("/") ? text : `${text}/`;
  // After an error, the key's panel shows it.
  const [key, children] = await Promise.all([
    client.get(text, { countOnly: true, serializable: true }).catch(() => undefined),
    client.children(folder, { limit: 1, serializable: true }).catch(() => undefined),
  ]);
  if (key?.count) return toAddress(encodeUtf8(text));
  return children?.entries.length ? `${toAddress(encodeUtf8(folder))}*` : undefined;
}

/**
 * The address for "Go to a key". The exact text comes first. But a name that was copied from a terminal may have gained
 * spaces at its ends, and an accent has two encodings.
 */
export async function findAddress(client: Client, text: string): Promise<string> {
  const names = [text, text.trim()].flatMap((name) => [name, name.normalize("NFC"), name.normalize("NFD")]);
  const found = await Promise.all([...new Set(names)].filter(Boolean).map((name) => existingAddress(client, name)));
  // The page of a deleted folder offers to restore it.
  return found.find(Boolean) ?? toAddress(encodeUtf8(text)).replace(/\/$/, "/*");
}
