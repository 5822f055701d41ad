/**
 * Creates the first member of a generation (docs/internals/decisions/0053). It gets a copy of the old state, and the old
 * log after that state. One more entry turns the result into the new generation. The member is the only voter, so it
 * commits and applies all this like any other log.
 */
import { EMPTY, equalBytes } from "../base/bytes.ts";
import { StoreError } from "../base/errors.ts";
import { type ClusterId, logIndex } from "../base/ids.ts";
import type { World } from "../platform/world.ts";
import { SYSTEM_USER } from "../protocol/identity.ts";
import { decodeConfChange, encodeConfState } from "../raft/codec.ts";
import type { Entry, EntryId } from "../raft/entry.ts";
import type { FoundCommand } from "../state-machine/command.ts";
import { encodeEnvelope, isCommand } from "../state-machine/entry-codec.ts";
import { CLUSTER_KEY, decodeGeneration, GENERATION_KEY } from "../state-machine/records.ts";
import { createDataDir } from "../storage/data-dir.ts";
import { readSnapshotFile } from "../storage/snapshot-file.ts";
import type { StateRecord } from "../storage/state-backend.ts";
import { openRecord } from "../storage/state-record.ts";
import { initialStateOf } from "./bootstrap.ts";
import { CONF_KEY } from "./loading.ts";

/** What a generation begins with. */
export interface Predecessor {
  /** The last entry that `file` includes. */
  readonly base: EntryId;
  /** The bytes of a snapshot file. */
  readonly file: AsyncIterable<Uint8Array>;
  /** The log after `base`. It may have entries that were never committed. */
  readonly entries: readonly Entry[];
}

export interface FoundingOptions extends Omit<FoundCommand, "kind" | "member"> {
  readonly name: string;
  readonly peerUrl: string | undefined;
  /** The id by which the members of the new generation recognise each other. */
  readonly peerId: ClusterId;
}

/**
 * Creates a member on an empty disk. Without a predecessor, it has no keys. Returns the new generation's
 * `recoveryRevision`. Throws `SNAPSHOT_CORRUPT`, `FORMAT_TOO_NEW`, and the errors of the disk and of `file`.
 */
export async function createFounder(
  world: Pick<World, "disk" | "checksum" | "hmac" | "random">,
  { name, peerUrl, peerId, ...fields }: FoundingOptions,
  predecessor: Predecessor | undefined,
): Promise<number> {
  const { disk, checksum } = world;
  const { memberId, conf, members, ...initial } = initialStateOf(
    world,
    { name, bootstrap: { kind: "alone" } },
    peerUrl,
  );
  const { base = initial.base, file, entries = [] } = predecessor ?? {};
  const { index, term } = entries.at(-1) ?? base;
  const data = encodeEnvelope({
    ...{ proposer: memberId, incarnation: 0, ref: 0, clientId: 0, sequence: 0, lowestUnacknowledged: 0 },
    ...{ user: SYSTEM_USER, command: { ...fields, kind: "clusterFound", member: members[0]! } },
  });
  let inherited = 0;

  async function* records(): AsyncGenerator<StateRecord, void, undefined> {
    if (file === undefined) return;
    const reading = readSnapshotFile(file, checksum);
    for (let next = await reading.next(); ; next = await reading.next()) {
      if (next.done === true) {
        if (next.value.index === base.index && next.value.term === base.term) return;
        throw new StoreError("SNAPSHOT_CORRUPT", { message: "quorate: the backup is not the one that its name says" });
      }
      for (const [key, stored] of next.value) {
        const payload = openRecord(key, stored, checksum)!;
        if (equalBytes(key, GENERATION_KEY)) inherited = decodeGeneration(payload).recoveryRevision;
        // A member without a cluster id serves nobody. So nobody sees the state before the last entry is applied.
        if (!equalBytes(key, CLUSTER_KEY) && !equalBytes(key, CONF_KEY)) yield [key, payload];
      }
    }
  }

  await createDataDir(disk, {
    ...{ identity: { memberId, clusterId: peerId, incarnation: 0 }, conf, base, checksum, records: records() },
    seed: [[CONF_KEY, encodeConfState(conf)]],
    entries: [...entries.map(withoutRaft), { kind: "normal", index: logIndex(index + 1), term, data }],
  });
  return fields.recovery?.revision ?? inherited;
}

/** The old entry as a plain command, which changes neither the voters nor the cluster id. */
function withoutRaft(entry: Entry): Entry {
  if (entry.kind === "confChange") return { ...entry, kind: "normal", data: decodeConfChange(entry.data).context };
  return isCommand(entry.data, "clusterBootstrap") ? { ...entry, data: EMPTY } : entry;
}
