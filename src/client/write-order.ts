/**
 * Sends a client's puts, deletes and transactions in the order of their calls
 * (docs/internals/spec/member.md#the-order-of-writes). A member applies the writes of one connection in the order in which
 * they arrive. So a write waits for two things:
 *
 * - An earlier write is unsent. It may be queued, or wait for a connection or a registration.
 * - Earlier writes are in flight on another connection, because the client has just switched to the leader.
 */
import type { Channel, LeaderChange } from "../protocol/channel.ts";

/** The channel to an embedded member reports no leader. */
type MemberChannel = Channel & { readonly leader?: LeaderChange | undefined };

/** The writes in flight on one channel. */
interface InFlight {
  readonly channel: MemberChannel;
  count: number;
}

/** One write, from its call until it leaves the order. */
export class OrderedWrite {
  readonly position: number;
  previous: OrderedWrite | undefined;
  next: OrderedWrite | undefined;
  /** Undefined while the write is unsent. */
  inFlight: InFlight | undefined;
  hasLeft = false;
  /** Ends the write's current wait, for its turn or in a backoff. */
  wake: (() => void) | undefined;

  constructor(position: number, previous: OrderedWrite | undefined) {
    this.position = position;
    this.previous = previous;
  }
}

export class WriteOrder {
  #positions = 0;
  #last: OrderedWrite | undefined;
  #firstUnsent: OrderedWrite | undefined;
  /** Those on the channel that took the latest write. */
  #inFlight: InFlight | undefined;
  /** The number of writes that are ready to be sent, and wait only for their turn. */
  #blocked = 0;

  /** Call this before the write's first `await`. Call `leave` when its call ends. */
  add(): OrderedWrite {
    const write = new OrderedWrite(this.#positions++, this.#last);
    if (this.#last !== undefined) this.#last.next = write;
    this.#last = write;
    this.#firstUnsent ??= write;
    return write;
  }

  /** If this returns true, the caller must send the write at once. Otherwise it waits with `waitForTurn`, and asks again. */
  trySend(write: OrderedWrite, channel: MemberChannel): boolean {
    if (write.hasLeft) return true;
    if (write !== this.#firstUnsent) return false;
    let inFlight = this.#inFlight;
    if (inFlight?.channel !== channel) {
      if (inFlight !== undefined && inFlight.count > 0 && isCurrent(inFlight.channel, channel)) return false;
      inFlight = this.#inFlight = { channel, count: 0 };
    }
    inFlight.count += 1;
    write.inFlight = inFlight;
    this.#advance();
    return true;
  }

  /** `wait` adds the call's deadline and signal. */
  async waitForTurn(write: OrderedWrite, wait: (turn: Promise<void>) => Promise<void>): Promise<void> {
    // This write has a channel, so the first one need not finish its backoff.
    this.#firstUnsent?.wake?.();
    const turn = Promise.withResolvers<void>();
    write.wake = turn.resolve;
    this.#blocked += 1;
    try {
      await wait(turn.promise);
    } finally {
      this.#blocked -= 1;
      write.wake = undefined;
    }
  }

  /** The write's attempt has failed, and later writes wait for its retry. */
  requeue(write: OrderedWrite): void {
    if (write.hasLeft) return;
    if (write.position < (this.#firstUnsent?.position ?? Infinity)) this.#firstUnsent = write;
    this.#endAttempt(write);
  }

  /** Later writes no longer wait for this one, and its retries wait for no other write. Safe to call twice. */
  leave(write: OrderedWrite): void {
    if (write.hasLeft) return;
    write.hasLeft = true;
    if (write === this.#firstUnsent) this.#advance();
    this.#endAttempt(write);
    const { previous, next } = write;
    if (previous !== undefined) previous.next = next;
    if (next !== undefined) next.previous = previous;
    else this.#last = previous;
    write.previous = write.next = undefined;
  }

  /** The member may not respond to its writes in flight. So writes to other members do not wait for them. */
  failedOver(channel: Channel): void {
    if (this.#inFlight?.channel !== channel) return;
    this.#inFlight = undefined;
    this.#wakeFirst();
  }

  #advance(): void {
    let next = this.#firstUnsent?.next;
    while (next?.inFlight !== undefined) next = next.next;
    this.#firstUnsent = next;
    this.#wakeFirst();
  }

  #endAttempt(write: OrderedWrite): void {
    const { inFlight } = write;
    write.inFlight = undefined;
    if (inFlight === undefined || --inFlight.count > 0) return;
    // The channel to an embedded member would keep its whole index alive, also after a recovery has replaced it.
    if (inFlight === this.#inFlight) this.#inFlight = undefined;
    this.#wakeFirst();
  }

  #wakeFirst(): void {
    if (this.#blocked > 0) this.#firstUnsent?.wake?.();
  }
}

/** Whether the member knows a leader, and no older one than the other member. A deposed leader may be hung. */
function isCurrent({ leader }: MemberChannel, other: MemberChannel): boolean {
  return leader?.member !== undefined && leader.term >= (other.leader?.term ?? 0);
}
