import type { ClusterId, MemberId } from "../../base/ids.ts";
import { VERSION } from "../../base/version.ts";
import { decodeMeta, META_KEY } from "../../state-machine/records.ts";
import type { SnapshotHead } from "../../storage/snapshot-file.ts";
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
