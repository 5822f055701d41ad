/** Warns if a member's own proposals keep failing. Its background tasks retry them, so no caller sees their errors. */
import { type ErrorCode, messageOf, StoreError } from "../base/errors.ts";
import type { World } from "../platform/world.ts";
import type { Command } from "../state-machine/command.ts";

/** Proposals of one kind may fail for this long without a warning. */
const WARN_AFTER_MS = 10_000;
const WARN_INTERVAL_MS = 60_000;
/** An election or a stop causes these errors, and the log shows those already. */
const EXPECTED: readonly ErrorCode[] = ["NOT_LEADER", "LEADER_CHANGED", "STOPPED", "MEMBER_REMOVED"];

export class ProposalFailures {
  readonly #world: Pick<World, "clock" | "log">;
  readonly #hasLeader: () => boolean;
  /** For each kind whose last proposal has failed: from when on the next failure is logged. */
  readonly #warnAt = new Map<Command["kind"], number>();

  constructor(world: Pick<World, "clock" | "log">, hasLeader: () => boolean) {
    this.#world = world;
    this.#hasLeader = hasLeader;
  }

  observe(kind: Command["kind"], proposal: Promise<unknown>): void {
    proposal.then(
      () => this.#warnAt.delete(kind),
      (error: unknown) => this.#failed(kind, error),
    );
  }

  #failed(kind: Command["kind"], error: unknown): void {
    if (!this.#hasLeader() || EXPECTED.some((code) => StoreError.is(error, code))) return;
    const now = this.#world.clock.now();
    const warnAt = this.#warnAt.get(kind);
    if (warnAt === undefined) this.#warnAt.set(kind, now + WARN_AFTER_MS);
    else if (now >= warnAt) {
      this.#warnAt.set(kind, now + WARN_INTERVAL_MS);
      this.#world.log.warn({ command: kind, error: messageOf(error) }, "a background proposal keeps failing, retrying");
    }
  }
}
