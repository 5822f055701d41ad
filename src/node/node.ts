import { StoreError } from "../base/errors.ts";
import type { MemberId } from "../base/ids.ts";
import { printable } from "../base/printable.ts";
import { check, flag, object, type Schema, text } from "../base/validate.ts";
import type { Client } from "../client/client.ts";
import { inProcessClient } from "../client/in-process.ts";
import { type Logger, silent } from "../platform/log.ts";
import { diagnostics } from "../platform/node/diagnostics.ts";
import { runnableAnywhere } from "../platform/node/own-command.ts";
import { processName } from "../platform/node/process-name.ts";
import { nodeWorld } from "../platform/node/world.ts";
import type { Member } from "../protocol/key-value.ts";
import { type LocalMember, openMember } from "./member.ts";
import { NODE_OPTIONS, type NodeOptions } from "./options.ts";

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
  readonly #clients = new Set<Client>();
  readonly #world: ReturnType<typeof nodeWorld>;
  #isClosing = false;

  private constructor(member: LocalMember, world: ReturnType<typeof nodeWorld>) {
    this.#member = member;
    this.#world = world;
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
      const { log = warningsOnly(options.name ?? "default"), signal, ...rest } = options;
      return new Node(await openMember(rest, { log, signal }), nodeWorld({ dir: "." }));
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
   * Creates an in-process client of this member, without a socket. It closes with the node. With `exactlyOnce: false`,
   * a write whose outcome is unknown is not retried. By default the client has all permissions. With `user`, it has
   * only that user's permissions, and needs no password: use this to test which permissions an application needs.
   */
  client(options: { readonly exactlyOnce?: boolean | undefined; readonly user?: string | undefined } = {}): Client {
    check(CLIENT_OPTIONS, options);
    const { clock, random } = this.#world;
    const { exactlyOnce, user } = options;
    const client: Client = inProcessClient({
      clock,
      random,
      listener: diagnostics,
      channel: this.#member.channel(user === undefined ? undefined : { name: user }),
      exactlyOnce,
      holder: processName(),
      onClosed: () => this.#clients.delete(client),
    });
    this.#clients.add(client);
    // A session that opened now would never be revoked.
    if (this.#isClosing) void client.host.sessions.revokeAll();
    return client;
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
    this.#isClosing = true;
    const revoking = [...this.#clients].flatMap(({ host }) => host.sessions.revokeAll() ?? []);
    if (revoking.length > 0) await Promise.all(revoking);
    // Calls in flight get their responses while the server drains.
    await this.#member.close(options);
    for (const client of [...this.#clients]) await client.close();
  }

  /** Like `close`, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }
}
