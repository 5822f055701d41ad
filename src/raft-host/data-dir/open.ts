/** Opens or creates a member's data directory, and loads its state machine. */

import { StoreError } from "../../base/errors.ts";
import type { ClusterId } from "../../base/ids.ts";
import type { OwnedClock } from "../../platform/clock.ts";
import { limitsOf } from "../../platform/limits.ts";
import type { Member } from "../../protocol/key-value.ts";
import { encodeConfState } from "../../raft/codec.ts";
import { CLUSTER_KEY, encodeCluster } from "../../state-machine/records.ts";
import { memberRecords, type StateMachine } from "../../state-machine/state-machine.ts";
import { createDataDir, type DataDir, openDataDir, probeDataDir } from "../../storage/data-dir.ts";
import type { StateRecord } from "../../storage/state-backend.ts";
import { checkBootstrap } from "../bootstrap/check.ts";
import {
  CLUSTER_MARKER,
  DIVERGED_MARKER,
  divergedError,
  type InitialState,
  initialStateOf,
  requireOwnDataDir,
  withRecoveryHint,
} from "../bootstrap/initial-state.ts";
import { readOwnUrls } from "../membership/own-address.ts";
import type { RaftHostOptions, RaftHostWorld } from "../options.ts";
import { type LoadedCheckpoint, loadWithCheckpoint } from "../state/checkpoint.ts";
import { CONF_KEY, loadPreloaded, type Preloaded } from "../state/loading.ts";
import { leaveSeal, type Origin } from "./new-generation.ts";

/** A world whose timers are cancelled when the member stops. */
export interface OwnedWorld extends RaftHostWorld {
  readonly clock: OwnedClock;
}

export interface OpenedMember {
  readonly dir: DataDir;
  readonly machine: StateMachine;
  /** The checkpoint from which the key index was loaded, if any. */
  readonly checkpoint: LoadedCheckpoint | undefined;
  /** The members that the options list. Only their addresses are used, beside those that the cluster has recorded. */
  readonly listed: readonly Member[];
  /** The peer URLs that this member has published for itself in earlier runs. Only a handshake with a secret needs them. */
  readonly publishedUrls: readonly string[];
  /** Set if the member has only just begun its generation, from a sealed state. */
  readonly origin: Origin | undefined;
}

/**
 * Creates a member in an empty directory. The caller must hold the disk's lock. With `id`, a lone member starts with
 * this cluster id, and does not draw one for the log's first entry.
 */
export function createMember(
  { disk, checksum }: Pick<RaftHostWorld, "disk" | "checksum">,
  { memberId, clusterId, conf, base, members }: InitialState,
  id?: ClusterId,
): Promise<void> {
  const seed: StateRecord[] = [...memberRecords(members), [CONF_KEY, encodeConfState(conf)]];
  if (id !== undefined) seed.push([CLUSTER_KEY, encodeCluster(id)]);
  return createDataDir(disk, { identity: { memberId, clusterId, incarnation: 0 }, conf, base, seed, checksum });
}

/**
 * A member without data may first have to wait for the responses of all others. `aborted` cancels the wait. A failure
 * leaves nothing open. `preloaded` must be of the state in the directory.
 */
export async function openMember(
  world: OwnedWorld,
  options: RaftHostOptions,
  aborted: Promise<void>,
  preloaded?: Preloaded,
): Promise<OpenedMember> {
  const limits = limitsOf(world);
  const { disk, checksum, log, clock, segmentBytes = limits.segmentBytes } = world;
  const { name, bootstrap, advertisePeerUrl, listenPeerUrl } = options;
  const peerUrl = advertisePeerUrl ?? listenPeerUrl;
  const listed = bootstrap.kind === "alone" ? [] : initialStateOf(world, options, peerUrl).members;
  // Lock the disk first: if several processes start at once, only one may create the directory.
  const lock = await disk.lock();
  try {
    if (await disk.exists(DIVERGED_MARKER)) throw divergedError();
    if ((await probeDataDir(disk)) === "empty") {
      if (bootstrap.kind === "alone" && (await disk.exists(CLUSTER_MARKER))) {
        const message = "quorate: the data directory belongs to a spare of a cluster: start it with the autopilot";
        throw new StoreError("DATA_DIR_MISMATCH", { message });
      }
      await createMember(world, await checkBootstrap(world, options, peerUrl, aborted));
    }
  } catch (error) {
    await lock.close();
    throw error;
  }
  const usesCheckpoint = world.checkpointRevisions !== undefined;
  const { valueCacheBytes, blockCacheBytes } = limits;
  const opening = { lock, checksum, log, clock, segmentBytes, valueCacheBytes, blockCacheBytes, usesCheckpoint };
  const dir = await openDataDir(disk, opening).catch((error: unknown) => {
    throw withRecoveryHint(error, name, listed, world);
  });
  try {
    const { machine, checkpoint } =
      preloaded === undefined
        ? await loadWithCheckpoint(dir, world)
        : { machine: await loadPreloaded(dir.state, world, preloaded), checkpoint: { weight: 0 } };
    const origin = await leaveSeal(dir, machine, clock);
    const applied = machine.applied.index;
    const recorded = { applied, members: machine.members(), removed: machine.removedMembers };
    // A joining member has no records to check until it has got its first snapshot.
    if (applied > 0) requireOwnDataDir(world, options, dir.identity, recorded);
    const publishedUrls = options.secret === undefined ? undefined : await readOwnUrls(disk);
    return { dir, machine, checkpoint, listed, publishedUrls: publishedUrls ?? [], origin };
  } catch (error) {
    await dir.close().catch(() => {});
    throw withRecoveryHint(error, name, listed, world);
  }
}
