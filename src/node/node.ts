import { StoreError } from "../base/errors.ts";
import type { MemberId } from "../base/ids.ts";
import { printable } from "../base/printable.ts";
import { check, flag, object, type Schema, text } from "../base/validate.ts";
import type { Client } from "../client/client.ts";
import type { Router } from "../client/router.ts";
import { type Logger, silent } from "../platform/log.ts";
import { runnableAnywhere } from "../platform/node/own-command.ts";
import type { Member } from "../protocol/key-value.ts";
import { type LocalMember, openMember } from "./member.ts";
import { copyOptions, NODE_OPTIONS, type NodeOptions } from "./options.ts";
import { openRouter } from "./router.ts";

const CLIENT_OPTIONS: Schema<NonNullable<Parameters<Node["client"]>[0]>> = object({
  exactlyOnce: flag,
  user: text,
});
const CLOSE_OPTIONS: Schema<NonNullable<Parameters<Node["close"]>[0]>> = object({ transferLeadership: flag });

/** If the error mentions a quorate command, rewrites it to the form in which users run it in this installation. */
function withOwnCommand(error: unknown): unknown {
  if (!StoreError.is(error) || error.details.command === undefined) return error;
  const { code, outcome, details, cause } = error;
  const command = runnableAnywhere(String(details.command));
  const message = error.message.replace(String(details.command), () => command);
  return new StoreError(code, { outcome, message, cause, details: { ...details, command } });
}

/**
 * The default logger. `Node.open` waits for its peers indefinitely, so it must not wait silently. A member must not
 * stop silently either: later calls fail with `STOPPED`, which does not say why.
 */
function warningsOnly(name: string): Logger {
  let last: string | undefined;
  return {
    ...silent,
    warn(fields, message) {
      if (!("waitingFor" in fields) || !Array.isArray(fields.waitingFor)) return;
      const warning = `quorate: Node.open is waiting for ${fields.waitingFor.join(", ")}: ${message}`;
      if (warning !== last) process.emitWarning(warning);
      last = warning;
    },
    error(fields, message) {
      if (message !== "the member is stopping" || !("code" in fields && "error" in fields)) return;
      const reason = String(fields.error).replace(/^quorate: /, "");
      process.emitWarning(`quorate: the member ${name} is stopping: ${reason}`, { code: String(fields.code) });
    },
  };
}

/**
 * An embedded member of a cluster: it runs inside this process. An open node keeps the process alive.
 *
 * @example
 * await using node = await Node.open({ dir: "data" });
 * await node.client().put("greeting", "hello");
 */
export class Node implements AsyncDisposable {
  readonly #member: LocalMember;
  readonly #router: Router;

  private constructor(member: LocalMember, router: Router) {
    this.#member = member;
    this.#router = router;
    router.setMember(member);
  }

  /**
   * Opens a member. By default it forms a single-member cluster. With `peers` it bootstraps a new cluster with them,
   * and with `join` it joins a running one. Close the member when you are done, or the process does not exit.
   *
   * Throws `BAD_CONFIG`, `ADDRESS_IN_USE`, `DATA_DIR_IN_USE`, `DATA_DIR_MISMATCH`, `FORMAT_TOO_NEW`, `WAL_CORRUPT`,
   * `STATE_CORRUPT`, `MEMBER_DATA_LOST`, and `CANCELLED` if `signal` aborts.
   */
  static async open(options: NodeOptions = {}): Promise<Node> {
    try {
      check(NODE_OPTIONS, options, "", "BAD_CONFIG");
      const { log = warningsOnly(options.name ?? "default"), signal, thread, ...rest } = copyOptions(options);
      const open = thread === true ? (await import("./thread.ts")).openInThread : openMember;
      const router = await openRouter(rest, false);
      return new Node(await open(rest, { log, signal }), router);
    } catch (error) {
      throw withOwnCommand(error);
    }
  }

  /** The id of this member. */
  get id(): MemberId {
    return this.#member.id;
  }

  /** The name of this member. */
  get name(): string {
    return this.#member.name;
  }

  /** The id of the current leader, which may be this member. `undefined` if this member knows no leader. */
  get leader(): MemberId | undefined {
    return this.#member.leader().member;
  }

  /** The URL at which clients reach this member. `undefined` if it does not listen for clients. */
  get clientUrl(): string | undefined {
    return this.#member.clientUrl;
  }

  /** The URL at which other members reach this member. `undefined` if it does not listen for peers. */
  get peerUrl(): string | undefined {
    return this.#member.peerUrl;
  }

  /** All members of the cluster, as known to this member. */
  get members(): readonly Member[] {
    // Copy the list, because the member itself uses it.
    return structuredClone(this.#member.members()).map(printable);
  }

  /** Resolves when the member has stopped: with the error that stopped it, or with `undefined` after `close()`. */
  get closed(): Promise<StoreError | undefined> {
    return this.#member.stopped;
  }

  /**
   * Creates a client, which closes with the node. While this member votes, the client calls it without a socket.
   * Otherwise it calls the voters on their peer ports. Its sessions, locks and watches survive each change of role.
   *
   * With `exactlyOnce: false`,
   * a write whose outcome is unknown is not retried. By default the client has all permissions. With `user`, it has
   * only that user's permissions, and needs no password: use this to test which permissions an application needs.
   */
  client(options: { readonly exactlyOnce?: boolean | undefined; readonly user?: string | undefined } = {}): Client {
    check(CLIENT_OPTIONS, options);
    return this.#router.client(options);
  }

  /**
   * Shuts the member down gracefully. It transfers leadership to another member (unless `transferLeadership` is false), responds
   * to the calls in flight and flushes its state. Safe to call twice.
   *
   * Before that, it releases the locks, leaderships and `putEphemeral` keys of its own clients, whose signals abort.
   * Functions running in `withLock`, `withLeadership` or `initializeOnce` get one second to return. Then the sessions are
   * revoked. Without a quorum, revoking fails after a few seconds, and the leases expire later. Orphaned sessions,
   * sessions that were opened with a `lease`, and keys with a `ttl` are not revoked.
   */
  async close(options: { readonly transferLeadership?: boolean } = {}): Promise<void> {
    check(CLOSE_OPTIONS, options);
    const revoking = this.#router.revokeSessions();
    if (revoking !== undefined) await revoking;
    // Calls in flight get their responses while the server drains.
    await this.#member.close(options);
    await this.#router.close();
  }

  /** Like `close`, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }
}
