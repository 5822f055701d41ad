/**
 * Decides whether a former leader still uploads its last writes. A leader that has lost its quorum has acknowledged
 * writes that are in no backup yet, and no successor may ever come. So it uploads them as *late objects*
 * (docs/internals/design/backups.md#log-shipping). It only adds log objects with committed entries.
 */
import type { Contents } from "../../backup/catalog.ts";
import type { Marker } from "../../backup/names.ts";
import type { Term } from "../../base/ids.ts";
import type { SoftState } from "../../raft/ready.ts";
import type { BackupContext } from "./context.ts";

export class LastLeader {
  readonly #context: Pick<BackupContext, "raftHost" | "guard" | "isResponsible">;
  /** The last term in which this member was elected. */
  #electedIn: Term | undefined;
  /** This member has led the term of its last applied entry, and has seen no sign of a later leader in the target. */
  #isLast = false;

  constructor(context: Pick<BackupContext, "raftHost" | "guard" | "isResponsible">) {
    this.#context = context;
  }

  /**
   * Whether this member no longer leads, but still uploads the entries that it has applied, as late objects. That may
   * change during each `await`.
   */
  get isLate(): boolean {
    return this.#isLast && this.#context.raftHost.isRunning && !this.#context.isResponsible();
  }

  /**
   * Whether this member has stepped down because it lost its quorum. It is then still in the term of its election. A
   * leader that transfers its leadership, or meets another leader, enters a later term.
   */
  get hasLostQuorum(): boolean {
    return this.isLate && this.#context.raftHost.soft.term === this.#electedIn;
  }

  onRoleChange({ role, term }: SoftState): void {
    if (role === "leader") this.#electedIn = term;
  }

  /**
   * Called when the first entry of a term is applied. Only from then on does a new leader take over the uploads,
   * because a leader that commits nothing uploads nothing.
   */
  onTermApplied(): void {
    this.#isLast = this.#context.raftHost.machine.applied.term === this.#electedIn;
  }

  /** Ends the late uploads, until this member leads again. */
  giveUp(): void {
    this.#isLast = false;
  }

  /**
   * Lists the backup target before a late upload. Returns undefined if this member must not upload, for example because
   * the target shows another leader.
   */
  async list(): Promise<(Contents & { readonly marker: Marker }) | undefined> {
    const contents = await this.#context.guard.readIfUncontested();
    if (!this.isLate) return undefined;
    if (contents === undefined) this.giveUp();
    return contents;
  }
}
