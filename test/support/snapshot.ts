/** Snapshot files of a state machine that has applied some commands, without a server. */
import { createHash, createHmac } from "node:crypto";
import { MemoryDisk } from "../../src/platform/memory-disk.ts";
import type { StateMachine } from "../../src/state-machine/state-machine.ts";
import { snapshotPieces } from "../../src/storage/snapshot-file.ts";
import { createState, StateBackend } from "../../src/storage/state-backend.ts";
import { FastClock } from "./clock.ts";
import { seededRandom } from "./random.ts";
import { Member } from "./state.ts";
import { at, checksum, identity } from "./storage.ts";

export const hmac = (key: Uint8Array, data: Uint8Array): Uint8Array =>
  new Uint8Array(createHmac("sha256", key).update(data).digest());

/** The state database of such a member, on a disk of its own. */
export async function stateOf(fill: (member: Member) => void): Promise<{ state: StateBackend; member: Member }> {
  const member = new Member();
  fill(member);
  member.machine.save();
  const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(1) });
  const records = [...member.state.records].map(
    ([name, value]) => [new Uint8Array(Buffer.from(name, "latin1")), value] as const,
  );
  await createState(disk, "state-1", at(member.machine.applied.index, 1), records, checksum);
  return { state: await StateBackend.open({ disk, stateNumber: 1, checksum }), member };
}

/** The whole file, as a client saves it. */
export async function snapshotFileOf(fill: (member: Member) => void): Promise<Uint8Array> {
  const { state, member } = await stateOf(fill);
  return snapshotFileFrom(state, member.machine).finally(() => state.close());
}

/** The same for a state that is flushed. */
export async function snapshotFileFrom(state: StateBackend, machine: StateMachine): Promise<Uint8Array> {
  const snapshot = state.snapshot();
  const head = {
    peerClusterId: identity.clusterId,
    memberId: identity.memberId,
    index: snapshot.index,
    term: snapshot.term,
    revision: machine.revision,
    compactRevision: machine.compactRevision,
    serverVersion: "0.0.1",
  };
  const digest = createHash("sha256");
  const pieces: Uint8Array[] = [];
  for await (const piece of snapshotPieces(head, snapshot)) {
    pieces.push(piece.slice());
    digest.update(piece);
  }
  await snapshot.close();
  return new Uint8Array(Buffer.concat([...pieces, digest.digest()]));
}
