/**
 * The last work of a member that a later generation has superseded. It seals its cluster, so that the members that do not
 * know stop too. And it uploads its state to `lost/`, if that has writes that the recovery lacks. Both are retried. The
 * replica keeps the member meanwhile, but only for a limited time, because the new generation may need the replica.
 */
import { Catalog } from "../../backup/catalog.ts";
import { lacksWritesOf } from "../../backup/lost.ts";
import { lostName, SUPERSEDED } from "../../backup/names.ts";
import { messageOf } from "../../base/errors.ts";
import type { BackupTarget } from "../../platform/backup-target.ts";
import { LOST_WRITES, MAY_HAVE_LOST_WRITES } from "../../platform/log.ts";
import type { World } from "../../platform/world.ts";
import type { OpenedMember } from "../../raft-host/data-dir/open.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import { snapshotHeadOf } from "../../raft-host/snapshot/head.ts";
import { snapshotFile } from "../../storage/snapshot-file.ts";
import { quorumLoss, type ReplicaFacts } from "../facts.ts";
import type { State } from "../state.ts";

const RETRY_MS = 1_000;
/** How long the replica keeps its member for an election and the seal, or for a backup target that fails. */
const WAIT_MS = 10_000;
/** How long it keeps the member for an upload. */
const UPLOAD_WAIT_MS = 60_000;
/** How long the other members leave the upload to the first one. */
const TAKEOVER_MS = 20_000;

export interface SupersessionOptions extends Pick<World, "clock" | "random" | "checksum" | "log"> {
  readonly target: BackupTarget | undefined;
  /** The member's sealed data, or else the running member. */
  readonly member: Pick<OpenedMember, "machine" | "dir"> | RaftHost;
  readonly wake: () => void;
}

export class Supersession {
  readonly #options: SupersessionOptions;
  readonly #catalog: Catalog | undefined;
  readonly #startedAt: number;
  #sealAt = 0;
  #saveAt = 0;
  #saving: Promise<void> | undefined;
  /** Each write up to this revision is in the recovery, or below `lost/`. */
  #savedRevision = 0;
  /** When this member found that the recovery lacks its writes. */
  #lackingSince: number | undefined;
  #failure: string | undefined;
  #heldSince: number | undefined;

  constructor(options: SupersessionOptions) {
    this.#options = options;
    this.#catalog = options.target && new Catalog(options, options.target);
    this.#startedAt = options.clock.now();
  }

  /** Starts the work that is due. Returns whether the replica must wait with its transition to `next`. */
  update(facts: ReplicaFacts, next: State): boolean {
    const { now, exit } = facts;
    const isChanging = this.#seal(facts);
    const isUnsaved = this.#catalog !== undefined && this.#savedRevision < this.#options.member.machine.revision;
    // After the seal, all members have the same state, so one upload does for all.
    const isDue = isUnsaved && now >= this.#saveAt && (!isChanging || now >= this.#startedAt + WAIT_MS / 2);
    if (isDue) this.#saving ??= this.#trySaving(facts);
    const isFailing = this.#failure !== undefined;
    if (exit?.kind === "close" && (now >= exit.deadline || isFailing)) return false;
    if (!["retiring", "claiming", "stopping"].includes(next.kind) || !(isChanging || isUnsaved)) return false;
    const isUploading = isUnsaved && this.#lackingSince !== undefined && !isFailing;
    return now < (this.#heldSince ??= now) + (isUploading ? UPLOAD_WAIT_MS : WAIT_MS);
  }

  /** Call this before the member closes. `isFinal` says that the replica gives up its data, or stops. */
  async close(isFinal: boolean): Promise<void> {
    const { log, member } = this.#options;
    const { revision } = member.machine;
    this.#catalog?.close();
    const isKnownToFail = this.#failure !== undefined || this.#lackingSince !== undefined;
    if (isFinal && isKnownToFail && this.#savedRevision < revision) {
      log.error({ revision, error: this.#failure ?? "the upload has not ended in time" }, MAY_HAVE_LOST_WRITES);
    }
    await this.#saving;
  }

  /** Proposes the seal if there is a leader. Returns whether the member's state may still change. */
  #seal(facts: ReplicaFacts): boolean {
    const { member } = this.#options;
    if ("dir" in member || member.machine.generation.isSealed) return false;
    const { soft, machine } = member;
    // Without a quorum, the old cluster serves nobody. But a member that has just started may still apply its log.
    if (facts.isRolledBack || (soft.leader === undefined && quorumLoss(facts.member!, facts) !== undefined))
      return machine.applied.index < member.status().commit;
    // The seal of a lone member would count as a clean stop, and there is no follower to stop.
    if (machine.members().length === 1) return soft.leader === undefined || machine.applied.term !== soft.term;
    if (soft.leader !== undefined && facts.now >= this.#sealAt) {
      this.#sealAt = facts.now + RETRY_MS;
      member.propose({ kind: "clusterSeal", markerTime: SUPERSEDED }, this.#sealAt).catch(() => {});
    }
    return true;
  }

  async #trySaving(facts: ReplicaFacts): Promise<void> {
    const { clock, member, wake } = this.#options;
    const { revision } = member.machine;
    try {
      if (await this.#save(this.#catalog!, facts)) this.#savedRevision = revision;
      this.#failure = undefined;
    } catch (error) {
      this.#failure = messageOf(error);
    }
    if (this.#savedRevision < revision) this.#saveAt = clock.now() + RETRY_MS;
    this.#saving = undefined;
    wake();
  }

  /** Returns false while another member has the upload. */
  async #save(catalog: Catalog, { config, cluster, target }: ReplicaFacts): Promise<boolean> {
    const { clock, log, member } = this.#options;
    const { applied, changedAt: index, revision } = member.machine;
    const { id, generation, peerId } = cluster!;
    // The founder of the next generation may have died, so that a later recovery has begun with this generation again.
    const newest = target?.value?.marker;
    const isNext = newest?.generation === generation + 1 || newest?.kept?.generation === generation;
    const marker = isNext ? newest : await catalog.markerOf(generation + 1);
    if (marker?.id !== id || !lacksWritesOf(marker, { generation, term: applied.term, index, revision })) return true;
    this.#lackingSince ??= clock.now();
    const saved = await catalog.lost();
    if (saved.some((each) => each.generation === generation && each.revision >= revision)) return true;
    const uploader = await catalog.createText(`recoveries/lost-g${generation}-r${revision}`, config.name);
    if (uploader !== config.name && clock.now() < this.#lackingSince + TAKEOVER_MS) return false;
    const state = await ("dir" in member ? member.dir.state.snapshot() : member.snapshot());
    try {
      const memberId = "dir" in member ? member.dir.identity.memberId : member.id;
      const head = await snapshotHeadOf(state, { id: memberId, peerClusterId: peerId });
      const lost = { generation, revision: head.revision };
      const file = snapshotFile(head, state);
      await catalog.upload(lostName(lost), file).finally(() => file.return());
      log.error({ after: marker.kept!.revision, upTo: lost.revision, savedIn: lostName(lost) }, LOST_WRITES);
    } finally {
      await state.close();
    }
    return true;
  }
}
