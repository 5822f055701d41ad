/**
 * Watch permissions: checks whether a client may read the keys that it watches. The check runs when it creates a
 * watcher, and after each change of users, roles or permissions.
 */
import { EMPTY } from "../../base/bytes.ts";
import { ERRORS, StoreError } from "../../base/errors.ts";
import type { Clock } from "../../platform/clock.ts";
import { ANONYMOUS, type Identity, INVALID_AUTH_TOKEN, USER_EMPTY } from "../../protocol/identity.ts";
import { selecting } from "../../protocol/range.ts";
import type { Request } from "../../protocol/requests.ts";
import type { WatchCreate } from "../../protocol/watch.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import type { Authenticator } from "../auth/authenticator.ts";
import type { ServerWatchStream } from "./server-watch-stream.ts";

export interface WatchPermissionsOptions {
  readonly raftHost: RaftHost;
  readonly authenticator: Authenticator;
  readonly clock: Clock;
  /** How long a new watcher may wait for a permission that this member has not applied yet. */
  readonly requestTimeoutMs: number;
}

/** The maximum number of requests per stream that are queued during a permission check. */
const WAITING_MAX = 1_024;

export class WatchPermissions {
  readonly #options: WatchPermissionsOptions;
  readonly #identity: Identity;
  readonly #stream: ServerWatchStream;
  readonly #asEtcd: boolean;
  /** The caller's user. Decides which changes a watcher with `onlyReadable` gets. */
  #user: number = ANONYMOUS;
  readonly #mayRead = (key: Uint8Array): boolean =>
    this.#options.raftHost.machine.access.mayReadKeys(this.#user, [key]);
  /** Requests that are queued during a permission check, because clients rely on the order of responses. */
  #waiting: (() => void)[] | undefined;

  /** `asEtcd`: the cancel reasons are read by an etcd client. */
  constructor(options: WatchPermissionsOptions, identity: Identity, stream: ServerWatchStream, asEtcd: boolean) {
    this.#options = options;
    this.#asEtcd = asEtcd;
    this.#identity = identity;
    this.#stream = stream;
  }

  /** Runs `step` once the requests before it are handled. Returns false if too many are queued. */
  inOrder(step: () => void): boolean {
    if (this.#waiting === undefined) step();
    else if (this.#waiting.push(step) > WAITING_MAX) return false;
    return true;
  }

  create(request: WatchCreate): void {
    const create = (): void => this.#stream.create(request, request.onlyReadable === true ? this.#mayRead : undefined);
    if (this.#denial(request) === undefined) {
      create();
      return;
    }
    const { raftHost, authenticator, clock, requestTimeoutMs } = this.#options;
    const deadline = clock.now() + requestTimeoutMs;
    this.#waiting = [];
    void (
      authenticator.isAuthenticated(this.#identity)
        ? raftHost.linearizable(deadline)
        : authenticator.linearizableForUnauthenticated(deadline, this.#identity)
    )
      // The read may be rejected immediately. Without yielding, the queued requests of all streams would run in one
      // event loop iteration.
      .catch(() => new Promise<void>((resolve) => clock.defer(resolve)))
      .then(() => {
        const denial = this.#denial(request);
        if (denial === undefined) create();
        else this.#stream.reject(this.#reasonOf(denial));
        const waiting = this.#waiting ?? [];
        this.#waiting = undefined;
        while (waiting.length > 0 && this.#waiting === undefined) waiting.shift()!();
        // If one of these requests must wait for a permission too, the rest queue up behind it.
        (this.#waiting as (() => void)[] | undefined)?.push(...waiting);
      });
  }

  /** Drops the queued requests. */
  close(): void {
    this.#waiting?.splice(0);
  }

  /**
   * Cancels the watchers whose keys the client may no longer read. Returns an error if the client must authenticate.
   */
  check(): StoreError | undefined {
    const { machine } = this.#options.raftHost;
    if (!machine.users.isEnabled) return undefined;
    try {
      const user = this.#options.authenticator.userOf(this.#identity);
      if (user === ANONYMOUS) return new StoreError("UNAUTHENTICATED", { message: USER_EMPTY });
      this.#user = user;
      this.#stream.cancelWhere((span) => {
        const denial = machine.access.authorize(user, { kind: "range", ...selecting(span) });
        return denial === undefined ? undefined : this.#reasonOf(denial);
      });
      return undefined;
    } catch (error) {
      if (StoreError.is(error, "UNAUTHENTICATED")) return error;
      throw error;
    }
  }

  #denial({ key, rangeEnd, onlyReadable }: WatchCreate): StoreError | undefined {
    const first = key.length === 0 ? Uint8Array.of(0) : key;
    try {
      // Every user may list the keys that it can read. So every user may watch them too.
      const request: Request =
        onlyReadable === true
          ? { kind: "children", prefix: first, separator: EMPTY, startAfter: EMPTY }
          : { kind: "range", key: first, rangeEnd };
      this.#user = this.#options.authenticator.admit(request, this.#identity);
      return undefined;
    } catch (error) {
      if (StoreError.is(error)) return error;
      throw error;
    }
  }

  /**
   * Formats the reason as Go prints the error, because etcd's Go client matches the whole text to decide whether to
   * authenticate again.
   */
  #reasonOf({ code, message }: StoreError): string {
    const isDenied = code === "PERMISSION_DENIED";
    const status = isDenied
      ? "PermissionDenied"
      : message === INVALID_AUTH_TOKEN
        ? "Unauthenticated"
        : "InvalidArgument";
    return `rpc error: code = ${status} desc = ${isDenied && this.#asEtcd ? ERRORS[code].message : message}`;
  }
}
