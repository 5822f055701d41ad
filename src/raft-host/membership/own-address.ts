/**
 * Persists the peer URLs that this member has published for itself. If the cluster has a different URL, an operator has
 * set it (`member update`), and a restart must not undo that.
 */
import type { Disk } from "../../platform/disk.ts";
import type { Logger } from "../../platform/log.ts";
import { readTextFile, writeTextFile } from "../../storage/text-file.ts";
import { isSameAddress } from "../../transport/address.ts";

const FILE = "peer-urls";

export interface OwnAddressOptions {
  readonly disk: Disk;
  readonly log: Logger;
  /** The URLs that the cluster has recorded for this member. */
  readonly recorded: readonly string[];
  readonly update: (url: string) => Promise<unknown>;
}

/** Records `url` in the cluster as this member's peer address, unless an operator has recorded another one. */
export async function recordOwnUrl(
  url: string,
  { disk, log, recorded: before, update }: OwnAddressOptions,
): Promise<void> {
  const own = await readOwnUrls(disk);
  // Without the file, this member has never compared its address with the recorded one.
  if (own !== undefined && !before.every((each) => own.includes(each))) {
    log.info({ recorded: before, own: url }, "an operator has set a different peer URL for this member: keeping it");
    return;
  }
  if (before.some((each) => isSameAddress(each, url))) {
    if (own?.length !== before.length) await writeOwnUrls(disk, before);
    return;
  }
  // Persist both, because this process may exit before the cluster has recorded the new one.
  // An update that is retried writes nothing again.
  if (own?.includes(url) !== true) await writeOwnUrls(disk, [...before, url]);
  await update(url);
  await writeOwnUrls(disk, [url]);
}

export async function readOwnUrls(disk: Disk): Promise<readonly string[] | undefined> {
  return (await readTextFile(disk, FILE))?.split("\n");
}

function writeOwnUrls(disk: Disk, urls: readonly string[]): Promise<void> {
  return writeTextFile(disk, FILE, urls.join("\n"));
}
