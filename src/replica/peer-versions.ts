/**
 * Which forms of log entries the other members can read. Each member names its `VERSION` in the handshake (hello.ts). An
 * older member stops at an entry in a newer form, so nobody may propose one during a rolling upgrade.
 */
import { StoreError } from "../base/errors.ts";
import type { MemberId } from "../base/ids.ts";
import { type Clock, sleep } from "../platform/clock.ts";

const POLL_MS = 10;

export interface PeerVersionsOptions {
  readonly self: MemberId;
  readonly clock: Clock;
  /** For this many milliseconds after the start, a member without a connection may be about to connect. */
  readonly electionTimeoutMs: number;
  readonly replica: {
    readonly machine: { members(): readonly { readonly id: MemberId }[] };
    linearizable(deadline: number): Promise<void>;
  };
}

export class PeerVersions {
  readonly #o: PeerVersionsOptions;
  readonly #versions = new Map<MemberId, number>();
  readonly #waitUntil: number;
  /** A member that has not connected by now is down. It must not disable a newer format for as long as it is down. */
  #isSettled = false;

  constructor(options: PeerVersionsOptions) {
    this.#o = options;
    this.#waitUntil = options.clock.now() + options.electionTimeoutMs;
  }

  record(peer: MemberId, version: number): void {
    this.#versions.set(peer, version);
  }

  /** Whether all members read this version. Undefined if that is not known yet: call `settle` and check again. */
  allSupport(version: number): boolean | undefined {
    let isKnown = true;
    for (const { id } of this.#o.replica.machine.members()) {
      const theirs = id === this.#o.self ? version : this.#versions.get(id);
      if (theirs === undefined) isKnown = this.#isSettled;
      else if (theirs < version) return false;
    }
    return isKnown ? true : undefined;
  }

  /**
   * Call this before proposing an entry that needs this version. Throws or rejects with `NOT_SUPPORTED_BY_CLUSTER` if a
   * member is older. Returns a promise only if the versions are not known yet.
   */
  require(version: number, deadline: number): Promise<void> | undefined {
    const isSupported = this.allSupport(version);
    if (isSupported === false) throw new StoreError("NOT_SUPPORTED_BY_CLUSTER");
    return isSupported ? undefined : this.settle(version, deadline).then(() => this.require(version, deadline));
  }

  /** Waits until `allSupport` is defined: for a leader, and at most until an election timeout after the start. */
  async settle(version: number, deadline: number): Promise<void> {
    const { clock, replica } = this.#o;
    // Without a leader, this member may be in a network partition, and all the others may be older.
    await replica.linearizable(deadline);
    while (this.allSupport(version) === undefined) {
      if (clock.now() >= this.#waitUntil) this.#isSettled = true;
      else if (clock.now() >= deadline) throw new StoreError("TIMEOUT");
      else await sleep(clock, POLL_MS);
    }
  }
}
