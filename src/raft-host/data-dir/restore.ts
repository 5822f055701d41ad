/**
 * Restore from a backup. Creates the data directory for a member of a new cluster from a snapshot file: keys with their
 * revisions, users, and leases. Every member of the new cluster must be restored from the same file, with the same options
 * and the same release.
 */
import { badConfig, StoreError } from "../../base/errors.ts";
import { formatId, type MemberId, type Term } from "../../base/ids.ts";
import { serialAfter } from "../../lease/lessor.ts";
import type { World } from "../../platform/world.ts";
import { ANONYMOUS } from "../../protocol/identity.ts";
import { encodeConfState } from "../../raft/codec.ts";
import {
  CLUSTER_KEY,
  decodeLease,
  decodeMeta,
  EMPTY_META,
  encodeLease,
  encodeMeta,
  GENERATION_KEY,
  META_KEY as MACHINE_KEY,
  type StateMachineMeta,
} from "../../state-machine/records.ts";
import { StateHash } from "../../state-machine/state-hash.ts";
import { memberRecords } from "../../state-machine/state-machine.ts";
import { KEY_SPACE } from "../../state-machine/state-store.ts";
import { clearCreation, createDataDir, leftoversOfCreation, probeDataDir } from "../../storage/data-dir.ts";
import { inspectSnapshot, readSnapshotFile, type SnapshotSummary } from "../../storage/snapshot-file.ts";
import type { StateRecord } from "../../storage/state-backend.ts";
import { initialStateOf, restoredClusterId } from "../bootstrap/initial-state.ts";
import type { Bootstrap } from "../options.ts";
import { CONF_KEY } from "../state/loading.ts";
import { RestoredLeases } from "./restored-leases.ts";

/**
 * The default revision bump. The old cluster may have continued after the snapshot, and clients may know its later
 * revisions. The new cluster must not reuse these for other data. So the bump is larger than anything a cluster writes
 * between two backups.
 */
const BUMP_REVISION = 1_000_000_000;
/** The maximum bump. It leaves enough safe integers for the revisions of the new cluster. */
const BUMP_MAX = 2 ** 52;

/** The clock of revisions ticks each 10 µs since 2026. So they have at most 14 digits until 2057: Lua prints no more. */
const EPOCH_MS = 1_767_225_600_000;
const TICKS_PER_MS = 100;

/**
 * The first revision of a cluster that replaces another, of which `known` is the highest known revision. On average, no
 * cluster writes a revision per tick. So the clock is above all revisions that were given out, even those of lost writes.
 */
export function revisionAbove(known: number, wallNow: number): number {
  const ticks = (Math.floor(wallNow) - EPOCH_MS) * TICKS_PER_MS;
  // Otherwise a clock is wrong. Always adding the bump would let the revisions run ahead of the clocks.
  return ticks > known ? ticks : known + BUMP_REVISION;
}

export interface RestoreOptions {
  /** Unix time in milliseconds, if only one member is restored. The default revision is then `revisionAbove`. */
  readonly wallNow?: number | undefined;
  /** The highest revision that the old cluster is known to have had. The default revision is above it. */
  readonly knownRevision?: number | undefined;
  /** When the snapshot was current, as Unix time in milliseconds. Default: the last timestamp in its state. */
  readonly time?: number | undefined;
  readonly name: string;
  /** The new cluster. */
  readonly bootstrap: Exclude<Bootstrap, { readonly kind: "join" }>;
  /** The address at which other members will reach the restored one, if the cluster grows. */
  readonly peerUrl?: string | undefined;
  /** Added to the revision. 0 keeps the revision and the history. Default: `BUMP_REVISION`. */
  readonly bumpRevision?: number | undefined;
  /**
   * Marks everything below the new revision as compacted, so that readers and watchers of the old cluster get an error.
   * It must be true if the revision is bumped, and false if it is not. This is also the default.
   */
  readonly markCompacted?: boolean | undefined;
  /** Omits users and roles, so that authentication is disabled. Use it when the password of `root` is lost. */
  readonly withoutUsers?: boolean | undefined;
}

export interface RestoreResult {
  readonly memberId: MemberId;
  /** The first revision of the new cluster. */
  readonly revision: number;
  readonly snapshot: SnapshotSummary;
}

/**
 * Creates the data directory on `disk`, which must be empty. Verifies all of `source` before it writes anything. A
 * crash leaves the directory empty or complete.
 *
 * Throws `SNAPSHOT_CORRUPT`, `FORMAT_TOO_NEW`, `FORMAT_TOO_OLD`, `DATA_DIR_NOT_EMPTY`, `DATA_DIR_IN_USE` or `BAD_CONFIG`, and then has
 * changed nothing.
 */
export async function restoreDataDir(
  world: Pick<World, "disk" | "checksum" | "hmac" | "random">,
  source: () => AsyncIterable<Uint8Array>,
  options: RestoreOptions,
): Promise<RestoreResult> {
  const { disk, checksum } = world;
  const { bumpRevision = BUMP_REVISION } = options;
  const { markCompacted = bumpRevision > 0 } = options;
  if (!Number.isSafeInteger(bumpRevision) || bumpRevision < 0 || bumpRevision > BUMP_MAX) {
    throw badConfig(`the revision cannot be bumped by ${bumpRevision}: use an integer from 0 to 2^52`);
  }
  if (markCompacted !== bumpRevision > 0) {
    throw badConfig("bumping the revision and marking all older ones as compacted go together: set both or neither");
  }
  await requireEmpty(world);
  const initial = initialStateOf(world, options, options.peerUrl);
  const snapshot = await inspectSnapshot(source(), checksum);
  const { wallNow } = options;
  const known = Math.max(snapshot.revision, options.knownRevision ?? 0);
  // Members that are restored one by one must agree, although the old cluster may still upload. So the bump is a multiple.
  const bumps = 1 + Math.round((known - snapshot.revision) / BUMP_REVISION);
  const byDefault = wallNow === undefined ? snapshot.revision + bumps * BUMP_REVISION : revisionAbove(known, wallNow);
  const revision = options.bumpRevision === undefined ? byDefault : snapshot.revision + bumpRevision;
  // The first release restores other leases, so its members must not connect to these.
  const data = [snapshot.hash, revision, options.withoutUsers === true, "lock delay"].join();
  const clusterId = restoredClusterId(world, initial.clusterId, data);
  if ([initial.clusterId, clusterId].includes(snapshot.peerClusterId)) {
    throw badConfig(
      `the new cluster would have the id of the old one (${formatId(snapshot.peerClusterId)}), and members of both could connect to each other: choose another cluster token`,
    );
  }
  if (!Number.isSafeInteger(revision)) {
    throw badConfig(`revision ${snapshot.revision} cannot be bumped by ${bumpRevision}`);
  }
  const restored = { memberId: initial.memberId, revision, snapshot };
  const lock = await disk.lock();
  try {
    if ((await probeDataDir(disk)) === "present") {
      throw new StoreError("DATA_DIR_IN_USE", {
        message:
          "quorate: the data directory is in use: another process has just created a member in it; use that member, or use another directory",
      });
    }
    await createDataDir(disk, {
      identity: { memberId: initial.memberId, clusterId, incarnation: 0 },
      conf: initial.conf,
      base: initial.base,
      // The other members also start with the restored keys, so record that they have data. If one of them comes back
      // without data, it must not count as new.
      seenMembers: initial.conf.voters.filter((id) => id !== initial.memberId),
      records: recordsOf(world, source(), snapshot, revision - snapshot.revision, initial.base.term, options),
      seed: [...memberRecords(initial.members), [CONF_KEY, encodeConfState(initial.conf)]],
      checksum,
    }).catch(async (error: unknown) => {
      // Ignore an error of the cleanup, because it would hide why the restore failed.
      if ((await probeDataDir(disk)) === "empty") await clearCreation(disk).catch(() => {});
      throw error;
    });
  } finally {
    await lock.close();
  }
  return restored;
}

/** A new ext4 file system has this directory, which only root may delete. */
const LOST_AND_FOUND = "lost+found";

/** Throws `DATA_DIR_NOT_EMPTY` if the directory has more than the leftovers of an interrupted attempt. */
export async function requireEmpty({ disk }: Pick<World, "disk">): Promise<void> {
  const left = await leftoversOfCreation(disk);
  const isPresent = (await probeDataDir(disk)) === "present";
  const first = isPresent
    ? "a member"
    : (await disk.list("")).find((name) => !left.includes(name) && name !== LOST_AND_FOUND);
  if (first === undefined) return;
  throw new StoreError("DATA_DIR_NOT_EMPTY", {
    message: `quorate: the data directory is not empty (it has ${first}): restore into a new one`,
  });
}

/** The records of the snapshot, as the new cluster keeps them. */
async function* recordsOf(
  { checksum, random }: Pick<World, "checksum" | "random">,
  source: AsyncIterable<Uint8Array>,
  expected: SnapshotSummary,
  bumpRevision: number,
  firstTerm: Term,
  { withoutUsers = false, time = 0 }: RestoreOptions,
): AsyncGenerator<readonly StateRecord[], void, undefined> {
  const reading = readSnapshotFile(source, checksum);
  let meta: StateMachineMeta | undefined;
  const leases = new RestoredLeases(random.bytes(8));
  try {
    for (;;) {
      const next = await reading.next();
      if (next.done === true) {
        // The file is read twice, so it may have changed in between. The new data is not in place yet, so an error does
        // no harm.
        if (next.value.hash !== expected.hash || next.value.revision !== expected.revision) throw snapshotChanged();
        break;
      }
      const records: StateRecord[] = [];
      for (const [key, payload] of next.value) {
        if (key[0] === KEY_SPACE.machine && key[1] === MACHINE_KEY[1]) meta = decodeMeta(payload);
        else if (key[0] !== KEY_SPACE.machine || (key[1] !== CLUSTER_KEY[1] && key[1] !== GENERATION_KEY[1])) {
          const kept = restoredPayload(key, payload, withoutUsers);
          if (kept !== undefined && !leases.takes(key, kept)) records.push([key, kept]);
        }
      }
      yield records;
    }
  } finally {
    await reading.return(expected);
  }
  const found = meta ?? EMPTY_META;
  if (found.revision !== expected.revision) {
    throw new StoreError("SNAPSHOT_CORRUPT", {
      message: `quorate: the snapshot cannot be used: its header says revision ${expected.revision}, but its state is at revision ${found.revision}`,
    });
  }
  const revision = found.revision + bumpRevision;
  const compactRevision = bumpRevision > 0 ? revision : found.compactRevision;
  // All members must be restored with the same `bumpRevision`. If they were not, their state hashes now differ, and the
  // mismatch is detected.
  const hash = new StateHash(found.hashA, found.hashB);
  hash.number(revision);
  hash.number(compactRevision);
  const restored = { ...found, revision, compactRevision, hashA: hash.a, hashB: hash.b };
  if (bumpRevision > 0) restored.lastSerial = serialAfter(found.lastSerial);
  const timerSerial = bumpRevision > 0 ? restored.lastSerial : undefined;
  yield* leases.records({ counters: found, term: expected.term, firstTerm, time, timerSerial });
  yield [[MACHINE_KEY, encodeMeta(restored)]];
}

function snapshotChanged(): StoreError {
  return new StoreError("SNAPSHOT_CORRUPT", {
    message: "quorate: the snapshot cannot be used: it was changed while it was being read",
  });
}

/** Returns what the new cluster keeps of a record: undefined if the record concerns only the old cluster. */
function restoredPayload(key: Uint8Array, payload: Uint8Array, withoutUsers: boolean): Uint8Array | undefined {
  switch (key[0]) {
    case KEY_SPACE.revision:
    case KEY_SPACE.machine:
      return payload;
    case KEY_SPACE.users:
      return withoutUsers ? undefined : payload;
    case KEY_SPACE.lease: {
      const lease = decodeLease(key, payload);
      // With `withoutUsers`, a new user will get the number of an old one. So remove the owner, or the lease would
      // belong to the new user.
      return encodeLease({ ...lease, owner: withoutUsers ? ANONYMOUS : lease.owner });
    }
    case KEY_SPACE.member:
    case KEY_SPACE.conf:
    case KEY_SPACE.alarm:
    // A client of the old cluster registers again with the new one.
    case KEY_SPACE.clientSessions:
      return undefined;
    default:
      throw new StoreError("FORMAT_TOO_NEW", {
        message: `quorate: the snapshot holds records of a kind that this version does not know (${key[0]})`,
      });
  }
}
