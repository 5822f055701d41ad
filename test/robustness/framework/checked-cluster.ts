import type { MemoryDisk } from "../../../src/platform/memory-disk.ts";
import { type ClusterOptions, SimulatedCluster } from "../../../src/testing/cluster.ts";
import type { CrashMode, SimulatedWorld } from "../../../src/testing/world.ts";
import { HashAgreement } from "./checkers/hash-agreement.ts";
import type { Role } from "./checkers/run-record.ts";
import { Counters } from "./counters.ts";

interface CheckedOptions extends ClusterOptions {
  readonly note: NonNullable<ClusterOptions["note"]>;
  /** Called when `sample` sees a member in another role. */
  readonly onRole: (member: string, role: Role, term: number) => void;
}

/** A simulated cluster that compares the states of its members, and counts rare events. */
export class CheckedCluster extends SimulatedCluster {
  readonly hashes: HashAgreement = new HashAgreement();
  readonly counters: Counters;
  readonly #onRole: CheckedOptions["onRole"];
  readonly #roles = new Map<string, string>();
  /** The leader at the last sample, with its revision and applied index. */
  #last: { readonly leader: string; readonly revision: number; readonly applied: number } | undefined;

  constructor(world: SimulatedWorld, { onRole, note, ...options }: CheckedOptions) {
    const counters = new Counters();
    super(world, {
      ...options,
      log: counters.logger(),
      note: (what, member, detail) => {
        if (what === "stopped by a fault" && detail.startsWith("did not open")) counters.count("startup failure");
        note(what, member, detail);
      },
    });
    this.counters = counters;
    this.#onRole = onRole;
  }

  override start(name: string): void {
    // A member removes a value log segment when all its values were moved or dropped.
    const onStep: MemoryDisk["onStep"] = (what, path) => {
      if (what === "begin rename" && path.startsWith("values/")) this.counters.count("value log segment reclaimed");
    };
    this.world.host(name).disk.onStep = onStep;
    super.start(name);
  }

  override kill(name: string, power: CrashMode): void {
    const status = this.server(name)?.status();
    if (status?.role === "candidate" && !status.voteDurable) {
      this.counters.count("candidate crash before its vote is durable");
    }
    super.kill(name, power);
  }

  /** Records the role of each member, and its state hash at its applied index. */
  sample(): void {
    const statuses = new Map([...this.servers].map(([name, server]) => [name, server.status()]));
    for (const name of this.names) {
      const { role, term } = statuses.get(name) ?? { role: "down", term: 0 };
      this.#sampleRole(name, this.world.host(name).paused ? "paused" : role, term);
    }
    for (const [name, { applied, stateHash }] of statuses) {
      this.hashes.add({ member: name, time: this.world.clock.now(), applied, stateHash });
      this.world.trace.add(`${name} ${applied} ${stateHash}`);
    }
    const { leader } = this;
    if (leader === undefined) return;
    // If the revision grows by more than the applied index, several requests shared a log entry.
    const { revision, applied } = statuses.get(leader)!;
    const last = this.#last;
    if (last?.leader === leader) {
      this.counters.count("shared entry", Math.max(0, revision - last.revision - (applied - last.applied)));
    }
    this.#last = { leader, revision, applied };
  }

  #sampleRole(name: string, role: Role, term: number): void {
    const text = `${role} ${term}`;
    if (this.#roles.get(name) === text) return;
    this.#roles.set(name, text);
    this.#onRole(name, role, term);
  }
}
