/** `quorate snapshot save --data-dir`: backs up a stopped member from its data directory. */
import { badConfig, StoreError } from "../base/errors.ts";
import { sleep } from "../platform/clock.ts";
import { silent } from "../platform/log.ts";
import { absolutePath, ownerOf, requireOwner, writeFileAtomically } from "../platform/node/files.ts";
import { nodeWorld } from "../platform/node/world.ts";
import type { World } from "../platform/world.ts";
import type { RaftHost } from "../raft-host/raft-host.ts";
import { snapshotHeadOf } from "../raft-host/snapshot/head.ts";
import { decodeMember, memberKey } from "../state-machine/records.ts";
import { openDataDir, probeDataDir, WAL } from "../storage/data-dir.ts";
import { snapshotFile } from "../storage/snapshot-file.ts";
import { openMember } from "./member.ts";
import { snapshotStatus } from "./snapshot.ts";

const POLL_MS = 5;

/**
 * For disaster recovery after a cluster has lost its quorum, or its last backup. Sealed data stays sealed. Throws the errors
 * of `saveSnapshot` and `Node.open`, and `BAD_CONFIG` if the directory has no member's data, or if root would leave its files in it.
 */
export async function saveStoppedSnapshot(dir: string, file: string): Promise<void> {
  const world = nodeWorld({ dir });
  if ((await probeDataDir(world.disk)) === "empty") throw badConfig(`there is no member in ${dir}`);
  // Root gives its new files to the owner of the directory. On a mounted volume, that is often not the member's user.
  if ((await ownerOf(dir)) === 0) await requireOwner(absolutePath(dir, WAL));
  // This member has no address, so it cannot reach other members. In a multi-member cluster, it commits nothing.
  const server = await openMember({ dir, name: await nameIn(world) }, { log: silent, isForSnapshot: true });
  try {
    const { raftHost } = server;
    await untilApplied(raftHost, world);
    const state = await raftHost.snapshot();
    try {
      const chunks = snapshotFile(await snapshotHeadOf(state, raftHost), state);
      await writeFileAtomically(file, chunks, async (part) => void (await snapshotStatus(part)));
    } finally {
      await state.close();
    }
  } finally {
    await server.close({ transferLeadership: false });
  }
}

/** After a crash, acknowledged writes are only in the WAL. A member applies them after its start. */
async function untilApplied(raftHost: RaftHost, { clock }: World): Promise<void> {
  const lastCommitted = (): number => {
    const { voters, votersOutgoing } = raftHost.conf;
    const isOnlyVoter =
      voters.includes(raftHost.id) && [...voters, ...votersOutgoing].every((id) => id === raftHost.id);
    return isOnlyVoter ? raftHost.lastIndexAtStart : raftHost.status().commit;
  };
  while (raftHost.machine.applied.index < lastCommitted()) {
    if (raftHost.isStopped) throw (await raftHost.stopped) ?? new StoreError("STOPPED");
    await sleep(clock, POLL_MS);
  }
}

/** Reads the member's stored name. Without it, the start would rename the member. */
async function nameIn({ disk, checksum }: World): Promise<string | undefined> {
  const { identity, state, close } = await openDataDir(disk, { checksum });
  try {
    const key = memberKey(identity.memberId);
    const found = state.read(key);
    const record = found === undefined ? undefined : decodeMember(key, found);
    return record?.kind === "member" && record.member.name !== "" ? record.member.name : undefined;
  } finally {
    await close();
  }
}
