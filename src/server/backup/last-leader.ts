/**
 * A leader that has lost its quorum has acknowledged writes that are in no backup yet, and no successor may ever come. So it
 * still uploads them, as *late objects* (docs/internals/decisions/0057). It only adds log objects with committed entries.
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
  /** This member has led the term of its last applied entry, and has found no reason to leave the target alone. */
  #isLast = false;

  constructor(context: Pick<BackupContext, "raftHost" | "guard" | "isResponsible">) {
    this.#context = context;
  }

  /** Whether this member no longer makes the backups, but uploads what it has applied. That may change during each `await`. */
  get isLate(): boolean {
    return this.#isLast && this.#context.raftHost.isRunning && !this.#context.isResponsible();
  }

  /** A leader that hands over, or meets another one, enters a later term. */
  get hasLostQuorum(): boolean {
    return this.isLate && this.#context.raftHost.soft.term === this.#electedIn;
  }

  onRoleChange({ role, term }: SoftState): void {
    if (role === "leader") this.#electedIn = term;
  }

  /** A successor counts only from here on, because a leader that commits nothing uploads nothing. */
  onTermApplied(): void {
    this.#isLast = this.#context.raftHost.machine.applied.term === this.#electedIn;
  }

  /** Uploads nothing more, until this member leads again. */
  giveUp(): void {
    this.#isLast = false;
  }

  /** Lists the target before a late upload. Undefined if this member must not upload one. */
  async list(): Promise<(Contents & { readonly marker: Marker }) | undefined> {
    const contents = await this.#context.guard.readIfUncontested();
    if (!this.isLate) return undefined;
    if (contents === undefined) this.giveUp();
    return contents;
  }
}
