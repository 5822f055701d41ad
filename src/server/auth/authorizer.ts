/** Authorization: checks the caller's permissions before a request reaches its handler. */
import { StoreError } from "../../base/errors.ts";
import type { Identity } from "../../protocol/identity.ts";
import { ruleOf } from "../../protocol/request-table.ts";
import type { Request } from "../../protocol/requests.ts";
import type { Replica } from "../../replica/replica.ts";
import type { Logins } from "./authenticator.ts";

export class AccessGate {
  readonly #replica: Pick<Replica, "linearizable" | "machine">;
  readonly #logins: Logins;
  readonly #checkForm: (request: Request) => void;

  /** `checkForm` throws if the request is invalid, regardless of the caller. */
  constructor(
    replica: Pick<Replica, "linearizable" | "machine">,
    logins: Logins,
    checkForm: (request: Request) => void,
  ) {
    this.#replica = replica;
    this.#logins = logins;
    this.#checkForm = checkForm;
  }

  /** Returns the number of the caller's user, or an error if the caller lacks permission for the request. */
  admit(request: Request, identity: Identity): number | StoreError {
    if (typeof identity === "number" && !this.#replica.machine.users.isOn) return identity;
    try {
      return this.#logins.admit(request, identity);
    } catch (error) {
      if (StoreError.is(error)) return error;
      throw error;
    }
  }

  /**
   * Checks a rejected request again after a linearizable read, because this member may not have applied a new
   * permission yet.
   */
  async admitLate(request: Request, identity: Identity, refusal: StoreError, deadline: number): Promise<number> {
    this.#checkForm(request);
    if (ruleOf(request, "byLearner")) throw refusal;
    if (refusal.code !== "UNAUTHENTICATED") await this.#replica.linearizable(deadline);
    else {
      await this.#logins.linearizableForUnauthenticated(deadline).catch(() => {
        // The error of the read may name members, which an unauthenticated caller must not learn.
        throw refusal;
      });
    }
    return this.#logins.admit(request, identity);
  }

  /**
   * Checks the permissions again after a read: they may have been revoked while it waited. For a write, they were
   * checked when it was applied.
   */
  refusalSince(permissions: object, request: Request, user: number): StoreError | undefined {
    if (this.#replica.machine.users.permissions === permissions || ruleOf(request, "changes") !== "nothing")
      return undefined;
    return this.#replica.machine.access.refusal(user, request);
  }
}
