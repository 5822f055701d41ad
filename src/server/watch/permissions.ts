/**
 * Checks whether a client may read the keys that it watches: when it creates a watcher, and after each change of users,
 * roles or permissions.
 */
import { EMPTY } from "../../base/bytes.ts";
import { FAILURES, StoreError } from "../../base/errors.ts";
import type { Clock } from "../../platform/clock.ts";
import { type Identity, NO_LOGIN, NOBODY, TOKEN_OVER } from "../../protocol/identity.ts";
import { selecting } from "../../protocol/range.ts";
import type { Request } from "../../protocol/requests.ts";
import type { WatchCreate } from "../../protocol/watch.ts";
import type { Replica } from "../../replica/replica.ts";
import type { Logins } from "../auth/authenticator.ts";
import type { ServerWatchStream } from "./hub.ts";

export interface WatchRightsOptions {
  readonly replica: Replica;
  readonly logins: Logins;
  readonly clock: Clock;
  /** How long a new watcher may wait for a right that this member has not applied yet. */
  readonly requestTimeoutMs: number;
}

/** The most requests of one stream that wait while rights are checked. */
const WAITING_MAX = 1_024;

export class WatchRights {
  readonly #o: WatchRightsOptions;
  readonly #identity: Identity;
  readonly #stream: ServerWatchStream;
  readonly #asEtcd: boolean;
  /** The caller's user. Decides which changes a watcher with `onlyReadable` gets. */
  #user: number = NOBODY;
  readonly #mayRead = (key: Uint8Array): boolean => this.#o.replica.machine.access.mayReadKeys(this.#user, [key]);
  /** Requests that wait while rights are checked, because clients rely on the order of answers. */
  #waiting: (() => void)[] | undefined;

  /** `asEtcd`: a client of etcd reads the reasons with which watchers end. */
  constructor(options: WatchRightsOptions, identity: Identity, stream: ServerWatchStream, asEtcd: boolean) {
    this.#o = options;
    this.#asEtcd = asEtcd;
    this.#identity = identity;
    this.#stream = stream;
  }

  /** Runs `step` when the requests before it are answered. Returns false if too many wait. */
  inOrder(step: () => void): boolean {
    if (this.#waiting === undefined) step();
    else if (this.#waiting.push(step) > WAITING_MAX) return false;
    return true;
  }

  create(request: WatchCreate): void {
    const create = (): void => this.#stream.create(request, request.onlyReadable === true ? this.#mayRead : undefined);
    if (this.#refusal(request) === undefined) {
      create();
      return;
    }
    const { replica, logins, clock, requestTimeoutMs } = this.#o;
    const deadline = clock.now() + requestTimeoutMs;
    this.#waiting = [];
    (logins.isAuthenticated(this.#identity)
      ? replica.linearizable(deadline)
      : logins.linearizableForUnauthenticated(deadline)
    )
      // The read may be rejected at once. Without a pause, all requests that wait on all streams would run in one turn.
      .catch(() => new Promise<void>((resolve) => clock.defer(resolve)))
      .then(() => {
        const refusal = this.#refusal(request);
        if (refusal === undefined) create();
        else this.#stream.refuse(this.#reasonOf(refusal));
        const waiting = this.#waiting ?? [];
        this.#waiting = undefined;
        while (waiting.length > 0 && this.#waiting === undefined) waiting.shift()!();
        // If one of these requests must wait for a right too, the rest wait after it.
        (this.#waiting as (() => void)[] | undefined)?.push(...waiting);
      });
  }

  /** Drops the requests that wait. */
  close(): void {
    this.#waiting?.splice(0);
  }

  /** Ends the watchers whose keys the client may no longer read. Returns an error if the client must log in. */
  check(): StoreError | undefined {
    const { machine } = this.#o.replica;
    if (!machine.users.isOn) return undefined;
    try {
      const user = this.#o.logins.userOf(this.#identity);
      if (user === NOBODY) return new StoreError("UNAUTHENTICATED", { message: NO_LOGIN });
      this.#user = user;
      this.#stream.keepOnly((span) => {
        const refusal = machine.access.refusal(user, { kind: "range", ...selecting(span) });
        return refusal === undefined ? undefined : this.#reasonOf(refusal);
      });
      return undefined;
    } catch (error) {
      if (StoreError.is(error, "UNAUTHENTICATED")) return error;
      throw error;
    }
  }

  #refusal({ key, rangeEnd, onlyReadable }: WatchCreate): StoreError | undefined {
    const first = key.length === 0 ? Uint8Array.of(0) : key;
    try {
      // Every user may list the keys that it can read. So every user may watch them too.
      const request: Request =
        onlyReadable === true
          ? { kind: "level", prefix: first, separator: EMPTY, after: EMPTY }
          : { kind: "range", key: first, rangeEnd };
      this.#user = this.#o.logins.admit(request, this.#identity);
      return undefined;
    } catch (error) {
      if (StoreError.is(error)) return error;
      throw error;
    }
  }

  /**
   * Returns the reason as Go prints the error, because etcd's Go client decides by the whole text whether to log in
   * again.
   */
  #reasonOf({ code, message }: StoreError): string {
    const isDenied = code === "PERMISSION_DENIED";
    const status = isDenied ? "PermissionDenied" : message === TOKEN_OVER ? "Unauthenticated" : "InvalidArgument";
    return `rpc error: code = ${status} desc = ${isDenied && this.#asEtcd ? FAILURES[code].message : message}`;
  }
}
