/**
 * The components around one member's log, on a simulated disk, wired as in the Raft host. Outgoing messages are recorded,
 * and the test supplies the peers' responses.
 */
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { clusterId, logIndex, memberId, term } from "../../../src/base/ids.ts";
import { Slab } from "../../../src/base/slab.ts";
import type { MemoryDisk } from "../../../src/platform/memory-disk.ts";
import type { World } from "../../../src/platform/world.ts";
import { decodeMessage, encodeConfState, encodeMessage } from "../../../src/raft/codec.ts";
import type { Append, Message, Outgoing } from "../../../src/raft/message.ts";
import { Raft } from "../../../src/raft/raft.ts";
import { Applier } from "../../../src/raft-host/applier.ts";
import { Driver } from "../../../src/raft-host/driver.ts";
import { Flusher } from "../../../src/raft-host/flusher.ts";
import { type Proposal, Proposals } from "../../../src/raft-host/proposals.ts";
import { Reads } from "../../../src/raft-host/reads.ts";
import { CONF_KEY, loadStateMachine } from "../../../src/raft-host/state/loading.ts";
import type { Command } from "../../../src/state-machine/command.ts";
import { prepareEnvelope } from "../../../src/state-machine/entry-codec.ts";
import type { Applied, StateMachine } from "../../../src/state-machine/state-machine.ts";
import { createDataDir, type DataDir, openDataDir } from "../../../src/storage/data-dir.ts";
import { SimulatedWorld } from "../../../src/testing/world.ts";
import { decodeFrame, encodeFrame } from "../../../src/transport/frame.ts";
import { envelopeOf } from "../../support/state.ts";

const SELF = memberId(0xa1n);
export const OTHER = memberId(0xa2n);
export const THIRD = memberId(0xa3n);

const ELECTION_MS = 1_000;
export const FLUSH_MS = 100;
export const FLUSH_BYTES = 10_000;
/** The entries that the log retains below the flushed index. */
export const TRAILING = 5;

interface Proposed {
  readonly proposal: Proposal;
  readonly applied: Promise<Applied>;
}

export class RaftHostFixture {
  readonly world: SimulatedWorld;
  readonly disk: MemoryDisk;
  readonly sent: Outgoing[] = [];
  readonly warnings: string[];
  readonly failures: unknown[] = [];
  readonly dir: DataDir;
  readonly raft: Raft;
  readonly applier: Applier;
  readonly proposals = new Proposals(1);
  readonly reads = new Reads(1);
  readonly driver: Driver;
  readonly flusher: Flusher;
  flushes = 0;
  readonly #slab = new Slab();

  /** Opens a single member, or one member of three. */
  static async open(members: 1 | 3): Promise<RaftHostFixture> {
    const world = new SimulatedWorld({ seed: 1, syncMs: [1, 2] });
    const host = world.host("n1");
    const warnings: string[] = [];
    const booted = host.boot();
    const log = { ...booted.log, warn: (_: object, message: string) => warnings.push(message) };
    const { disk, checksum, clock } = booted;
    const voters = [SELF, OTHER, THIRD].slice(0, members);
    const conf = { voters, votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false };
    const creating = createDataDir(disk, {
      identity: { memberId: SELF, clusterId: clusterId(1n), incarnation: 0 },
      conf,
      seed: [[CONF_KEY, encodeConfState(conf)]],
      checksum,
    });
    await world.settle(creating);
    const dir = await world.settle(openDataDir(disk, { checksum, log, clock }));
    const machine = await world.settle(loadStateMachine(dir.state, booted));
    return new RaftHostFixture(world, host.disk, { ...booted, log }, warnings, dir, machine, conf);
  }

  private constructor(
    world: SimulatedWorld,
    disk: MemoryDisk,
    { clock, log }: World,
    warnings: string[],
    dir: DataDir,
    machine: StateMachine,
    conf: Raft["conf"],
  ) {
    this.world = world;
    this.disk = disk;
    this.warnings = warnings;
    this.dir = dir;
    const { hardState, base, entries } = dir.recovered;
    this.raft = new Raft(
      {
        id: SELF,
        electionTicks: 50,
        heartbeatTicks: 5,
        maxMessageBytes: 1 << 20,
        inflightCountMax: 256,
        inflightBytesMax: 1 << 20,
        uncommittedBytesMax: 1 << 20,
        applyBytesMax: 1 << 20,
        pendingReadsMax: 100,
        electionTimeout: () => 50,
      },
      { hardState, base, entries, applied: machine.applied.index, conf },
    );
    const onFailure = (error: unknown): void => {
      this.failures.push(error);
      this.driver.stop();
    };
    this.applier = new Applier(machine, clock, {
      decoded: this.proposals.decoded,
      isAwaited: () => true,
      isFull: () => this.flusher.isOverfull,
      onApplied: (applied, entry) => {
        this.proposals.applied(applied);
        if (applied.isLast) this.flusher.entryApplied(entry.index, applied.position + 1, entry.data.length);
      },
      onIterationEnd: (index) => {
        this.raft.applied(index);
        this.reads.applied(index);
        this.driver.wake();
      },
      onFailure,
    });
    const { applier, proposals, reads, raft } = this;
    this.driver = new Driver(
      {
        raft,
        wal: dir.wal,
        clock,
        log,
        applier,
        proposals,
        reads,
        tickMs: 20,
        electionTicks: 50,
        electionTimeoutMs: ELECTION_MS,
        groupBytes: FLUSH_BYTES,
        mesh: {
          bulkCapacity: () => Infinity,
          trafficOf: () => undefined,
          send: (to, message) => {
            decodeFrame(encodeFrame([message]), (bytes) => this.sent.push({ to, message: decodeMessage(bytes) }));
            return true;
          },
          flush() {},
        },
      },
      {
        onSoftState() {},
        isQuickRevoke: () => false,
        onSnapshots() {},
        prepareInstall: () => Promise.reject(new Error("no test installs a snapshot")),
        installed() {},
        onFailure,
      },
    );
    this.flusher = new Flusher(dir.state, {
      raft,
      wal: dir.wal,
      clock,
      applier,
      flushIntervalMs: FLUSH_MS,
      flushBytes: FLUSH_BYTES,

      trailingEntries: TRAILING,
      trailingBytes: FLUSH_BYTES,
      followerRetainBytes: 1 << 20,
      snapshotRetainBytes: 1 << 20,
      snapshotIndex: () => undefined,
      observe: () => {
        this.flushes += 1;
      },
      flushed() {},
      writeRecord: () => void this.driver.written().catch(() => {}),
      onFailure,
    });
  }

  /** Proposes a put. Its deadline is in a minute, or as given. */
  put(key: string, bytes = 1, deadline = this.world.clock.now() + 60_000): Proposed {
    return this.propose({ kind: "put", key: encodeUtf8(key), value: new Uint8Array(bytes) }, deadline);
  }

  propose(
    command: Command,
    deadline = this.world.clock.now() + 60_000,
    conditions: Partial<Pick<Proposal, "onlyInTerm">> = {},
  ): Proposed {
    const prepared = prepareEnvelope({ ...envelopeOf(command), ref: this.proposals.nextRef++ }, this.#slab);
    const caller = Promise.withResolvers<Applied>();
    const proposal = this.proposals.add(prepared, deadline, caller, conditions);
    this.driver.propose(proposal);
    return { proposal, applied: caller.promise };
  }

  /** Like `put`, but resolves when the put is applied. */
  done(key: string, bytes?: number): Promise<Applied> {
    return this.world.settle(this.put(key, bytes).applied);
  }

  /** Blocks the member's event loop. Its disk goes on. */
  async block(ms: number): Promise<void> {
    this.world.host("n1").pause();
    await this.world.runFor(ms);
    this.world.host("n1").resume();
  }

  /** Makes a single member the leader. */
  async lead(): Promise<void> {
    this.driver.start();
    this.raft.campaign();
    await this.world.until(() => this.driver.soft.role === "leader", 1_000);
  }

  /** Makes one member of three the leader, with the vote of `OTHER`. */
  async leadOthers(): Promise<void> {
    this.driver.start();
    this.raft.campaign();
    this.driver.wake();
    for (const kind of ["preVoteResponse", "voteResponse"] as const) {
      const asked = kind === "voteResponse" ? "requestVote" : "requestPreVote";
      await this.world.until(() => this.sentOfKind(asked).length > 0, 1_000);
      const at = this.sentOfKind(asked)[0]!.term;
      this.hear({ kind, term: at, granted: true, commit: logIndex(0), commitTerm: term(0) });
    }
    await this.world.until(() => this.driver.soft.role === "leader", 1_000);
  }

  /** The follower acknowledges everything that it was sent. */
  acknowledge(from = OTHER): void {
    const last = this.sent.findLast(({ to, message }) => to === from && message.kind === "append")!.message as Append;
    const index = logIndex(last.prevIndex + last.entries.length);
    const hint = { hintIndex: logIndex(0), hintTerm: term(0) };
    this.hear(
      { kind: "appendResponse", term: last.term, session: last.session, index, rejected: false, ...hint },
      from,
    );
  }

  hear(message: Message, from = OTHER): void {
    this.driver.onMessage(from, encodeMessage(message));
    this.driver.wake();
  }

  sentOfKind<K extends Message["kind"]>(kind: K): readonly Extract<Message, { readonly kind: K }>[] {
    return this.sent.flatMap(({ message }) =>
      message.kind === kind ? [message as Extract<Message, { readonly kind: K }>] : [],
    );
  }
}
