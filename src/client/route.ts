/**
 * Request routing: how a client reaches a member, over several endpoints (endpoints.ts) or in process (in-process.ts).
 */
import type { Channel } from "../protocol/channel.ts";

export interface Route {
  /** The number of endpoints. 0 if the client uses the embedded member. */
  readonly size: number;
  readonly current: Channel | undefined;
  /** Switches to the leader, or connects to it in the background. */
  switchToLeader(): void;
  /** Connects to any member. Rejects if no endpoint responds. */
  connect(): Promise<Channel>;
  /** Connects to the member at `endpoint`, for requests that no other member can serve. */
  connectTo(endpoint: string): Promise<Channel>;
  /**
   * Call this if a member cannot serve requests now. The next call then fails over to another member, if there is one.
   */
  failed(channel: Channel): void;
  /**
   * Redials the endpoints, because a proxy may now route to another member. Resolves with true if another member has
   * responded.
   */
  findAnother(): Promise<boolean>;
  /** The endpoint of an open channel. Undefined for the embedded member. */
  endpointOf(channel: Channel): string | undefined;
  close(): void;
}
