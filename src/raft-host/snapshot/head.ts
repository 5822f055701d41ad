import { equalBytes } from "../../base/bytes.ts";
import type { ClusterId, MemberId } from "../../base/ids.ts";
import { VERSION } from "../../base/version.ts";
import type { Checksum } from "../../platform/checksum.ts";
import { decodeMeta, META_KEY } from "../../state-machine/records.ts";
import { StateHash } from "../../state-machine/state-hash.ts";
import { readSnapshotFile, type SnapshotHead } from "../../storage/snapshot-file.ts";
import type { StateSnapshot } from "../../storage/state-backend.ts";

/** The head of the snapshot file for a state of this member. */
export async function snapshotHeadOf(
  state: StateSnapshot,
  { id, peerClusterId }: { readonly id: MemberId; readonly peerClusterId: ClusterId },
): Promise<SnapshotHead> {
  const stored = await state.read(META_KEY);
  const { revision, compactRevision } =
    stored === undefined ? { revision: 1, compactRevision: -1 } : decodeMeta(stored);
  const { index, term } = state;
  return { peerClusterId, memberId: id, index, term, revision, compactRevision, serverVersion: VERSION };
}

/** Reads and verifies a whole snapshot file. Throws the errors of `readSnapshotFile`. */
export async function stateHashOfSnapshot(source: AsyncIterable<Uint8Array>, checksum: Checksum): Promise<string> {
  let meta = { hashA: 0, hashB: 0 };
  for await (const records of readSnapshotFile(source, checksum)) {
    const payload = records.find(([key]) => equalBytes(key, META_KEY))?.[1];
    if (payload !== undefined) meta = decodeMeta(payload);
  }
  return new StateHash(meta.hashA, meta.hashB).toString();
}
