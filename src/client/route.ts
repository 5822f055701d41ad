/**
 * Request routing: how a client reaches a member, over several endpoints (endpoints.ts), or from within a node
 * (node-route.ts).
 */
import type { Channel } from "../protocol/channel.ts";
import type { Request } from "../protocol/requests.ts";

export interface Route {
  /** Whether the client belongs to a node in this process. */
  readonly isInProcess?: boolean;
  /** The number of members that a call can try. 0 if it can use only the embedded member, and never another. */
  readonly size: number;
  readonly current: Channel | undefined;
  /** Like `current`, for this request. If the request needs the leader, this may switch to it, or start to dial it. */
  channelFor(request: Request): Channel | undefined;
  /** Connects to any member: for this request, or for any call. Rejects if no endpoint responds. */
  connect(request?: Request): Promise<Channel>;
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
