/** Carries out `recover`: on a running replica, or on the sealed directory of a stopped one. */
import { mayVote } from "../autopilot/decide.ts";
import { isEmpty } from "../backup/catalog.ts";
import { nameOf } from "../backup/names.ts";
import { badConfig, type StoreError } from "../base/errors.ts";
import { clusterId, memberId } from "../base/ids.ts";
import { check, count, flag, object, type Schema } from "../base/validate.ts";
import { type Clock, OwnedClock } from "../platform/clock.ts";
import { randomId } from "../replica/bootstrap.ts";
import { originAfter, restartInPlace } from "../replica/founding.ts";
import { openMember } from "../replica/opening.ts";
import type { ReplicaWorld } from "../replica/options.ts";
import { type Founder, foundCommand, sealedPosition } from "./founder.ts";
import { describe, type Founding, recoveryOf } from "./generations.ts";
import type { RecoveryRequest } from "./links.ts";
import { remainsOf } from "./recovery.ts";
import type { Search } from "./search.ts";
import type { Situation } from "./situation.ts";
import type { RecoverOptions, Recovery } from "./status.ts";

export const RECOVER_OPTIONS: Schema<RecoverOptions> = object<RecoverOptions>({ dryRun: flag, lockDelayMs: count });

/** The default TTL of a lock, plus the time that an old leader needs to see a new generation in the target. */
const LOCK_DELAY_MS = 15_000;
/** `recover` waits this long for a reason against it to go away. A leader and its links outlive a quorum by seconds. */
const RECOVER_WAIT_MS = 5_000;
const RETRY_MS = 250;
/** A founder has this long to show that it is alive. Until then, `recover` does not take it for dead. */
const FIRST_BACKUP_MS = 10_000;

/** What `recover` needs of a replica. */
export interface RecoveringReplica {
  readonly clock: Clock;
  readonly founder: Founder;
  /** Throws `STOPPED` if the replica closes. */
  look(): [Situation, Search];
  /** Ends early if the replica stops. */
  pause(ms: number): Promise<unknown>;
  /** Resolves when the first member of the generation runs. */
  found(founding: Founding): Promise<void>;
  forward(peerUrl: string, options: RecoverOptions): Promise<Recovery>;
}

const refusal = (why: string): StoreError => badConfig(`cannot recover the cluster: ${why}`);

/** See `Node.recover`. */
export async function recover(
  replica: RecoveringReplica,
  { isForwarded, ...options }: RecoveryRequest,
): Promise<Recovery> {
  check(RECOVER_OPTIONS, options);
  const { clock, founder } = replica;
  const { dryRun = false, lockDelayMs = LOCK_DELAY_MS } = options;
  // Read only once, so that two calls at the same time claim the same generation.
  const contents = await founder.read();
  const { marker } = contents ?? {};
  if (marker !== undefined && contents!.backups[0]?.generation !== marker.generation) {
    await replica.pause(Math.min(FIRST_BACKUP_MS, Math.max(0, marker.time + FIRST_BACKUP_MS - clock.wallNow())));
    const [newest] = (await founder.read())!.backups;
    if ((newest?.generation ?? 0) >= marker.generation)
      throw refusal(`generation ${newest!.generation} has just begun`);
  }
  const verified = new Set<string>();
  for (const deadline = clock.now() + RECOVER_WAIT_MS; ; ) {
    const [situation, search] = replica.look();
    const { name, instance, policy } = situation.config;
    const remains = remainsOf(situation, search, founder.withoutCorrupt(contents));
    if (typeof remains === "string") {
      if (clock.now() >= deadline) throw refusal(remains);
      await replica.pause(RETRY_MS);
      continue;
    }
    const founding = recoveryOf(remains, clock.wallNow(), lockDelayMs);
    const { position, replica: survivor } = founding.source ?? {};
    if (position === undefined && (contents === undefined || isEmpty(contents))) {
      throw refusal("no replica has data, and there is no backup");
    }
    if (position === undefined && contents!.backups.length > 0) {
      throw refusal("no replica has data, and all backups are corrupt");
    }
    if (survivor !== undefined && survivor.instance !== instance) {
      if (isForwarded === true) throw refusal(`${survivor.name} has newer data: recover there`);
      return replica.forward(survivor.peerUrl, options);
    }
    if (!mayVote(policy, name)) throw refusal(`${name} is not in the list of peers`);
    if (position !== undefined && survivor === undefined && !verified.has(nameOf(position))) {
      await founder.verify(position);
      verified.add(nameOf(position));
      continue;
    }
    if (!dryRun) await replica.found(founding);
    return { ...describe(founding), corrupt: [...founder.corrupt] };
  }
}

/**
 * Makes the sealed member in a directory the only one of the next generation, without a target or a port. It keeps its
 * name and its address. The lock delay begins at its next start. Throws `BAD_CONFIG`, and the errors of `openMember`.
 */
export async function recoverDirectory(world: ReplicaWorld, options: RecoverOptions): Promise<Recovery> {
  check(RECOVER_OPTIONS, options);
  const { dryRun = false, lockDelayMs = LOCK_DELAY_MS } = options;
  const { random } = world;
  const clock = new OwnedClock(world.clock);
  const opened = await openMember(
    { ...world, clock },
    { name: "", bootstrap: { kind: "alone" } },
    new Promise(() => {}),
  );
  try {
    const { dir, machine } = opened;
    const { number: generation, isSealed, recoveryRevision: revision } = machine.generation;
    if (!isSealed)
      throw refusal(
        "the data in this directory is not sealed. Start its replica, and recover there if it finds no quorum",
      );
    const own = machine.members().find(({ id }) => id === dir.identity.memberId);
    const { name = "default", peerUrls = [] } = own ?? {};
    const survivors = [{ position: sealedPosition(machine), replica: { name, instance: "", peerUrl: "" } }];
    const remains = { id: machine.clusterId, contents: undefined, survivors, generation, revision };
    const founding = recoveryOf(remains, clock.wallNow(), lockDelayMs);
    if (!dryRun) {
      const ids = { memberId: memberId(randomId(random)), peerId: clusterId(randomId(random)) };
      await restartInPlace(
        opened,
        ids,
        originAfter(machine, foundCommand(founding, ids.memberId, name, peerUrls)),
        clock,
      );
    }
    return { ...describe(founding), corrupt: [] };
  } finally {
    await opened.dir.close();
    clock.end();
  }
}
