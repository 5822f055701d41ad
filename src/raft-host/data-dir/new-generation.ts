/**
 * How a member begins a generation (docs/internals/design/backups.md). The log of a generation begins with the
 * command `clusterFound`, which makes the founder the only member. There are three ways to get the data before that entry:
 *
 * - `restartInPlace`: the member keeps the sealed state on its own disk.
 * - `createFounder`: it copies the state and the log of a member that was not sealed.
 * - `restoreFounder`: it replays a chain of backups.
 */
import type { ChainContent } from "../../backup/catalog.ts";
import { fail } from "../../base/assert.ts";
import { EMPTY, equalBytes } from "../../base/bytes.ts";
import { StoreError } from "../../base/errors.ts";
import { type ClusterId, logIndex, type MemberId, term } from "../../base/ids.ts";
import type { Clock } from "../../platform/clock.ts";
import type { World } from "../../platform/world.ts";
import { SYSTEM_USER } from "../../protocol/identity.ts";
import { decodeConfChange, encodeConfState } from "../../raft/codec.ts";
import type { Entry, EntryId } from "../../raft/entry.ts";
import type { ConfState } from "../../raft/membership-types.ts";
import type { Command, FoundCommand, FoundRecovery } from "../../state-machine/command.ts";
import { decodeEnvelope, encodeEnvelope, isCommand } from "../../state-machine/entry-codec.ts";
import { lockDelayFor } from "../../state-machine/lock-delay.ts";
import { CLUSTER_KEY, decodeGeneration, GENERATION_KEY } from "../../state-machine/records.ts";
import type { StateMachine } from "../../state-machine/state-machine.ts";
import { decodeTimestamp, encodeTimestamp, TIMESTAMP_KEY } from "../../state-machine/timestamp-records.ts";
import { createDataDir, type DataDir, rebaseDataDir } from "../../storage/data-dir.ts";
import { readSnapshotFile } from "../../storage/snapshot-file.ts";
import type { StateRecord } from "../../storage/state-backend.ts";
import { BOOTSTRAP_ENTRY, NO_CONF } from "../bootstrap/initial-state.ts";
import { CONF_KEY, LOAD_STEPS_PER_SLICE, type Preloaded } from "../state/loading.ts";
import { liveLeasesOf } from "./live-leases.ts";
import { type ReplayWorld, replay } from "./replay.ts";

/**
 * Each member applies a few more entries after a seal, and rejects their commands. The next log begins this many entries
 * after the founder's last one, and so also after the last ones of the others.
 */
const ENTRIES_AFTER_SEAL = 10_000;
/** The members may also elect leaders after a seal, and clients may see these terms. */
const TERMS_AFTER_SEAL = 100;

/** Where the log of a generation begins. A member with the same sealed state can join there, without a snapshot. */
export interface Origin {
  /** The entry before the first one. */
  readonly base: EntryId;
  /** That of the sealed state. */
  readonly stateHash: string;
  readonly command: FoundCommand;
}

/** What `createFounder` copies. */
export interface Predecessor {
  /** The last entry that `file` includes. */
  readonly base: EntryId;
  /** The bytes of a snapshot file. */
  readonly file: AsyncIterable<Uint8Array>;
  /** The log after `base`. It may have entries that were never committed. */
  readonly entries: readonly Entry[];
}

/** Without `lockDelayMs`, each lock waits for its own TTL. Members of the first release know only the fixed delay. */
export function foundRecovery(revision: number, lockDelayMs: number | undefined): FoundRecovery {
  if (lockDelayMs === undefined) return { revision, lockDelay: lockDelayFor(0), delaysByTtl: true };
  return { revision, lockDelay: Math.ceil(lockDelayMs / 1_000) };
}

/** The origin of the generation that a founder begins with this sealed state. */
export function originAfter(
  { applied, stateHash }: Pick<StateMachine, "applied" | "stateHash">,
  command: FoundCommand,
): Origin {
  return { base: baseAfter(applied), stateHash, command };
}

/** Whether a member with this sealed state can use `restartInPlace`. */
export function fitsOrigin(
  origin: Origin,
  { index, stateHash }: { readonly index: number; readonly stateHash: string },
): boolean {
  return origin.stateHash === stateHash && origin.base.index > index;
}

/**
 * Turns a sealed member that has not started into a member of the next generation: into its founder, or into a learner
 * that the leader has added. `peerId` is the id by which the members of that generation recognise each other. The member
 * gets a new id and a new log. So it never meets a copy of its old directory under one id.
 */
export async function restartInPlace<T extends { readonly dir: DataDir; readonly machine: StateMachine }>(
  sealed: T,
  ids: { readonly memberId: MemberId; readonly peerId: ClusterId },
  origin: Origin,
  clock: Clock,
): Promise<T> {
  const { machine } = sealed;
  const { base, command } = origin;
  if (!fitsOrigin(origin, { index: machine.applied.index, stateHash: machine.stateHash })) {
    fail("generation", "the generation has begun with another state");
  }
  machine.skipTo(base);
  const dir = await rebaseDataDir(sealed.dir, {
    identity: { memberId: ids.memberId, clusterId: ids.peerId, incarnation: sealed.dir.identity.incarnation },
    base: { ...base, conf: confOf(command) },
    entry: entryAfter(base, command),
  });
  // The state on the disk has the base's term now. With the old term, its timestamp would not hold after a crash.
  machine.timestamps.save();
  await dir.state.flush(base);
  await leaveSeal(dir, machine, clock);
  return { ...sealed, dir, origin: offered(origin), publishedUrls: [] };
}

/**
 * If the state is sealed, and the log goes on with a new generation, applies the log up to there. So a member that is still
 * sealed when it is open belongs to the old generation.
 */
export async function leaveSeal(dir: DataDir, machine: StateMachine, clock: Clock): Promise<Origin | undefined> {
  if (!machine.generation.isSealed) return undefined;
  const pending = dir.recovered.entries.filter(({ index }) => index > machine.applied.index);
  const first = pending.find(({ kind, data }) => kind === "normal" && isCommand(data, "clusterFound"));
  if (first === undefined) return undefined;
  const apply = async ({ index, term, data }: Entry): Promise<void> => {
    machine.begin({ index, term, data, isAwaited: () => false });
    while (machine.step(LOAD_STEPS_PER_SLICE)?.isLast !== true)
      await new Promise<void>((resolve) => clock.defer(resolve));
  };
  for (const entry of pending.slice(0, pending.indexOf(first))) await apply(entry);
  const command = decodeEnvelope(first.data).command as FoundCommand;
  const origin = { base: machine.applied, stateHash: machine.stateHash, command };
  await apply(first);
  dir.state.write(CONF_KEY, encodeConfState(confOf(command)));
  return offered(origin);
}

/**
 * A recovery has no origin, so all members join with a snapshot, and the backups begin a new chain. Its state may be another
 * than the one at which the last chain was sealed. Its live leases may also be too many for a report.
 */
function offered(origin: Origin): Origin | undefined {
  return origin.command.recovery === undefined ? origin : undefined;
}

/**
 * Creates the founder on an empty disk. Without a predecessor, it has no keys. It is the only voter, so it commits and
 * applies its log like any other. Returns the new generation's `recoveryRevision`. Throws `SNAPSHOT_CORRUPT`,
 * `FORMAT_TOO_NEW`, and the errors of the disk and of `file`.
 */
export async function createFounder(
  { disk, checksum }: Pick<World, "disk" | "checksum">,
  peerId: ClusterId,
  command: FoundCommand,
  predecessor: Predecessor | undefined,
): Promise<number> {
  const conf = confOf(command);
  const entries = predecessor?.entries ?? [];
  let base = predecessor?.base ?? BOOTSTRAP_ENTRY;
  if (predecessor !== undefined && entries.length === 0) base = baseAfter(base);
  let inherited = 0;

  async function* records(): AsyncGenerator<readonly StateRecord[], void, undefined> {
    if (predecessor === undefined) return;
    const reading = readSnapshotFile(predecessor.file, checksum);
    for (let next = await reading.next(); ; next = await reading.next()) {
      if (next.done === true) {
        if (next.value.index === predecessor.base.index && next.value.term === predecessor.base.term) return;
        throw new StoreError("SNAPSHOT_CORRUPT", { message: "quorate: the backup is not the one that its name says" });
      }
      const generation = next.value.find(([key]) => equalBytes(key, GENERATION_KEY));
      if (generation !== undefined) inherited = decodeGeneration(generation[1]).recoveryRevision;
      // A member without a cluster id serves nobody. So nobody sees the state before the last entry is applied.
      yield next.value.filter(([key]) => !equalBytes(key, CLUSTER_KEY) && !equalBytes(key, CONF_KEY)).map(rebased);
    }
  }

  /** No leader has had the terms between the predecessor's and that of the base. */
  function rebased(record: StateRecord): StateRecord {
    const last = equalBytes(record[0], TIMESTAMP_KEY) ? decodeTimestamp(record[1]) : undefined;
    if (last === undefined || last.term !== predecessor?.base.term) return record;
    return [TIMESTAMP_KEY, encodeTimestamp({ ...last, term: base.term })];
  }

  await createDataDir(disk, {
    identity: { memberId: command.member.id, clusterId: peerId, incarnation: 0 },
    conf,
    base,
    checksum,
    records: records(),
    seed: [[CONF_KEY, encodeConfState(conf)]],
    entries: [...entries.map(withoutRaft), entryAfter(entries.at(-1) ?? base, command)],
  });
  return command.recovery?.revision ?? inherited;
}

/** What the state of a founder has, before its first entry. */
export interface FounderCopy {
  /** That of the new generation. */
  readonly recoveryRevision: number;
  /** Undefined if the state was not loaded. */
  readonly isAuthEnabled?: boolean;
  /** With it, the founder does not load the state a second time. */
  readonly preloaded?: Preloaded;
  /** If it is set, call it to write the log. `sealed` is the last state of a running cluster that goes back. */
  readonly finish?: (sealed?: StateMachine) => Promise<void>;
}

/** Like `createFounder`, with the state that a chain of backups gives. `time` is that state's. Throws the errors of `replay`. */
export async function restoreFounder(
  world: ReplayWorld,
  peerId: ClusterId,
  command: FoundCommand,
  chain: ChainContent,
  time: number,
): Promise<FounderCopy> {
  const conf = confOf(command);
  const { state, machine } = await replay(world, chain);
  const base = baseAfter(machine.applied);
  try {
    // As in `createFounder`, nobody must see the state before the last entry is applied.
    state.delete(CLUSTER_KEY);
    state.write(CONF_KEY, encodeConfState(conf));
    machine.timestamps.continueCopy(machine.applied.term, base.term, time);
    machine.timestamps.save();
    await state.flush(base);
  } finally {
    await state.close();
  }
  const finish = async (sealed?: StateMachine): Promise<void> => {
    const live = sealed && (await liveLeasesOf(sealed, world.clock));
    const recovery = command.recovery && { ...command.recovery, liveLeases: live?.leases };
    const entries = [entryAfter(base, { ...command, recovery })];
    for (const put of live?.puts ?? []) entries.push(entryAfter(entries.at(-1)!, command, put));
    await createDataDir(world.disk, {
      identity: { memberId: command.member.id, clusterId: peerId, incarnation: 0 },
      conf,
      base,
      checksum: world.checksum,
      state: state.path,
      entries,
    });
  };
  const recoveryRevision = command.recovery?.revision ?? machine.generation.recoveryRevision;
  const preloaded = { indexes: machine.indexes, inventory: state.inventory };
  return { recoveryRevision, isAuthEnabled: machine.users.isEnabled, preloaded, finish };
}

function baseAfter(last: EntryId): EntryId {
  return { index: logIndex(last.index + ENTRIES_AFTER_SEAL), term: term(last.term + TERMS_AFTER_SEAL) };
}

function confOf({ member }: FoundCommand): ConfState {
  return { ...NO_CONF, voters: [member.id] };
}

/**
 * An entry that the founder writes before it starts: by default, the first one. Clients such as Patroni reject a member whose term is below one that they have seen.
 * A recovery may not know the last elections. So its term is its revision, which rises far faster than terms do
 * (docs/internals/design/backups.md#after-a-recovery).
 */
export function entryAfter(before: EntryId, found: FoundCommand, command: Command = found): Entry {
  const data = encodeEnvelope({
    proposer: found.member.id,
    incarnation: 0,
    ref: 0,
    clientId: 0,
    sequence: 0,
    lowestUnacknowledged: 0,
    user: SYSTEM_USER,
    command,
  });
  const firstTerm = term(Math.max(before.term, found.recovery?.revision ?? 0));
  return { kind: "normal", index: logIndex(before.index + 1), term: firstTerm, data };
}

/** The old entry as a plain command, which changes neither the voters nor the cluster id. */
function withoutRaft(entry: Entry): Entry {
  if (entry.kind === "confChange") return { ...entry, kind: "normal", data: decodeConfChange(entry.data).context };
  const setsClusterId = isCommand(entry.data, "clusterBootstrap") || isCommand(entry.data, "clusterFound");
  return setsClusterId ? { ...entry, data: EMPTY } : entry;
}
