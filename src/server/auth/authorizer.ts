/** Authorization: checks the caller's permissions before a request reaches its handler. */
import { StoreError } from "../../base/errors.ts";
import type { Identity } from "../../protocol/identity.ts";
import { ruleOf } from "../../protocol/request-table.ts";
import type { Request } from "../../protocol/requests.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import type { Authenticator } from "./authenticator.ts";

export class Authorizer {
  readonly #raftHost: Pick<RaftHost, "linearizable" | "machine">;
  readonly #authenticator: Authenticator;
  readonly #validate: (request: Request) => void;

  /** `checkForm` throws if the request is invalid, regardless of the caller. */
  constructor(
    raftHost: Pick<RaftHost, "linearizable" | "machine">,
    authenticator: Authenticator,
    checkForm: (request: Request) => void,
  ) {
    this.#raftHost = raftHost;
    this.#authenticator = authenticator;
    this.#validate = checkForm;
  }

  /** Returns the number of the caller's user, or an error if the caller lacks permission for the request. */
  admit(request: Request, identity: Identity): number | StoreError {
    if (typeof identity === "number" && !this.#raftHost.machine.users.isEnabled) return identity;
    try {
      return this.#authenticator.admit(request, identity);
    } catch (error) {
      if (StoreError.is(error)) return error;
      throw error;
    }
  }

  /**
   * Checks a rejected request again after a linearizable read, because this member may not have applied a new
   * permission yet.
   */
  async admitAfterRead(request: Request, identity: Identity, denial: StoreError, deadline: number): Promise<number> {
    this.#validate(request);
    if (ruleOf(request, "allowedOnLearner")) throw denial;
    if (denial.code !== "UNAUTHENTICATED") await this.#raftHost.linearizable(deadline);
    else {
      await this.#authenticator.linearizableForUnauthenticated(deadline, identity).catch(() => {
        // The error of the read may name members, which an unauthenticated caller must not learn.
        throw denial;
      });
    }
    return this.#authenticator.admit(request, identity);
  }

  /**
   * Checks the permissions again after a read: they may have been revoked while it waited. For a write, they were
   * checked when it was applied.
   */
  recheck(permissions: object, request: Request, user: number): StoreError | undefined {
    if (this.#raftHost.machine.users.permissions === permissions || ruleOf(request, "changes") !== "nothing")
      return undefined;
    return this.#raftHost.machine.access.authorize(user, request);
  }
}
