import { onceAborted } from "../base/abort.ts";
import { deferred } from "../base/deferred.ts";
import { badConfig, StoreError } from "../base/errors.ts";
import type { MemberId } from "../base/ids.ts";
import { printable } from "../base/printable.ts";
import {
  check,
  flag,
  object,
  recordOf,
  type Schema,
  schema,
  signal as signalShape,
  text,
  withMethods,
} from "../base/validate.ts";
import type { Client } from "../client/client.ts";
import { ENDPOINTS } from "../client/connection.ts";
import { inProcessClient } from "../client/in-process.ts";
import type { Disk } from "../platform/disk.ts";
import { type Logger, silent } from "../platform/log.ts";
import { diagnostics } from "../platform/node/diagnostics.ts";
import { warnOnLowFdLimit } from "../platform/node/fd-limit.ts";
import type { ExpectedClaims } from "../platform/node/jwt.ts";
import { runnableAnywhere } from "../platform/node/own-command.ts";
import { processName } from "../platform/node/process-name.ts";
import { nodeWorld } from "../platform/node/world.ts";
import type { World } from "../platform/world.ts";
import type { Member } from "../protocol/key-value.ts";
import { findSelfIn } from "../replica/bootstrap.ts";
import { type Bootstrap, DEFAULT_CLUSTER_TOKEN, STATIC_MEMBERS, type StaticMember } from "../replica/options.ts";
import { RESERVED_FDS } from "../server/listeners/websocket.ts";
import { SERVER_FIELDS, type ServerOptions } from "../server/options.ts";
import { Server } from "../server/server.ts";
import { probeDataDir } from "../storage/data-dir.ts";
import { isSameAddress, parseListenAddress } from "../transport/address.ts";
import { advertiseUrlOf } from "../transport/node/advertise-address.ts";
import { reroute } from "../transport/node/reroute.ts";
import { WebSocketNetwork } from "../transport/node/websocket.ts";
import { addressesOf } from "./addresses.ts";
import { connect } from "./connect.ts";
import { NodeMetrics } from "./metrics.ts";
import { MEMBER_TLS, type MemberTls, openMemberTls } from "./tls.ts";

/** Options of `Node.open()`. */
export interface NodeOptions extends Omit<ServerOptions, "name" | "bootstrap"> {
  /** The data directory. Default: none. The data is then kept in memory, and is lost when the node closes. */
  readonly dir?: string | undefined;
  /** The name of this member. Default "default". */
  readonly name?: string | undefined;
  /**
   * The initial cluster: all members of a new cluster, including this one. Default: a single-member cluster, to which
   * you can add members later.
   */
  readonly peers?: readonly StaticMember[] | undefined;
  /** The cluster token. It distinguishes clusters whose members have the same names. Default "quorate-cluster". */
  readonly clusterToken?: string | undefined;
  /**
   * A new member waits until all other members have responded. Set this if one of them is permanently lost, and this
   * member has not run since it was added or replaced. It then waits for only 5 seconds
   * (docs/operations/troubleshooting.md).
   */
  readonly skipWaitForPeers?: boolean | undefined;
  /**
   * Joins the running cluster at these endpoints. First add this member's peer address to the cluster, with
   * `client.members.add()`. While authentication is enabled, joining needs the name and password of any user.
   */
  readonly join?:
    | {
        readonly endpoints: string | readonly string[];
        readonly username?: string | undefined;
        readonly password?: string | undefined;
      }
    | undefined;
  /** The TLS certificates of this member, for `wss://` and `https://` addresses. */
  readonly tls?: MemberTls | undefined;
  /**
   * Allows the client port to listen on a non-loopback address without requiring client certificates. While
   * authentication is disabled, anyone who can reach that port can read and write everything.
   */
  readonly insecure?: boolean | undefined;
  /**
   * A file with PEM public keys or certificates, or with a shared secret. Clients may then authenticate with JSON Web
   * Tokens signed by another service. Each token needs the claims `username` and `exp`. Default: members accept only
   * their own tokens.
   */
  readonly jwtKeyFile?: string | undefined;
  /**
   * A JSON Web Token is accepted only if its claim `aud` is this text, or a list that contains it. Needs `jwtKeyFile`.
   * Default: `aud` is not checked.
   */
  readonly jwtAudience?: string | undefined;
  /** A JSON Web Token is accepted only if its claim `iss` is this text. Needs `jwtKeyFile`. Default: `iss` is not checked. */
  readonly jwtIssuer?: string | undefined;
  /** Maps addresses of other members to the addresses to dial instead, for example those of a proxy or a tunnel. */
  readonly reroute?: Readonly<Record<string, string>> | undefined;
  /**
   * The member's logger. Default: nothing is logged, except a process warning while `Node.open` waits for peers, and
   * another if the member stops with a fatal error.
   */
  readonly log?: Logger | undefined;
  /** Cancels `Node.open()` with `CANCELLED`, and releases all resources. It has no effect once the node is open. */
  readonly signal?: AbortSignal | undefined;
}

const claim = schema<string>("a non-empty string", (value) => typeof value === "string" && value !== "");

const OPTIONS: Schema<NodeOptions> = object({
  ...SERVER_FIELDS,
  dir: schema<string>("a path", (value) => typeof value === "string" && value !== ""),
  name: text,
  peers: STATIC_MEMBERS,
  clusterToken: text,
  skipWaitForPeers: flag,
  join: object<NonNullable<NodeOptions["join"]>>({ endpoints: ENDPOINTS, username: text, password: text }, "endpoints"),
  tls: MEMBER_TLS,
  insecure: flag,
  jwtKeyFile: text,
  jwtAudience: claim,
  jwtIssuer: claim,
  reroute: recordOf(text),
  log: withMethods<Logger>("a logger", "debug", "info", "warn", "error"),
  signal: signalShape,
});
const CLIENT_OPTIONS: Schema<NonNullable<Parameters<Node["client"]>[0]>> = object({
  exactlyOnce: flag,
  user: text,
});
const CLOSE_OPTIONS: Schema<NonNullable<Parameters<Node["close"]>[0]>> = object({ transferLeadership: flag });

/** Loaded lazily, because members with a data directory do not need this module's library. */
async function memoryDisk(base: World): Promise<Disk> {
  const { MemoryDisk } = await import("../platform/memory-disk.ts");
  return new MemoryDisk({ clock: base.clock, random: base.random });
}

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

async function joinCluster(options: NodeOptions): Promise<Extract<Bootstrap, { readonly kind: "join" }>> {
  const { join, listenPeerUrl, name, signal } = options;
  if (listenPeerUrl === undefined) {
    throw badConfig("a joining member needs a peer address (listenPeerUrl)");
  }
  const ownUrl = options.advertisePeerUrl ?? (await advertiseUrlOf(parseListenAddress(listenPeerUrl)));
  const isOwn = ({ peerUrls }: Member): boolean => peerUrls.some((url) => isSameAddress(url, ownUrl));
  const { trustedCaFile, certFile, keyFile, insecureSkipVerify } = options.tls ?? {};
  // Without `certFile`, the certificates are only for the peer port, and clients do not use TLS.
  const tls = certFile === undefined ? undefined : { trustedCaFile, certFile, keyFile, insecureSkipVerify };
  await using client = await connect({ ...join, tls, protocol: "quorate" });
  // The first read is not linearizable: if this is the second member, the cluster has no quorum until this member runs.
  let { result } = await client.request({ kind: "memberList", linearizable: false }, { signal });
  if (!result.members.some(isOwn)) {
    ({ result } = await client.request({ kind: "memberList", linearizable: true }, { signal }));
  }
  const { members, peerClusterId } = result;
  const { id } = findSelfIn(name ?? "default", ownUrl, members);
  return { kind: "join", id, clusterId: peerClusterId!, members };
}

/**
 * An embedded member of a cluster: it runs inside this process. An open node keeps the process alive.
 *
 * @example
 * await using node = await Node.open({ dir: "data" });
 * await node.client().put("greeting", "hello");
 */
export class Node implements AsyncDisposable {
  readonly #server: Server;
  readonly #clients = new Set<Client>();
  readonly #world: ReturnType<typeof nodeWorld>;
  #isClosing = false;

  private constructor(server: Server, world: ReturnType<typeof nodeWorld>) {
    this.#server = server;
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
      return await Node.#open(options);
    } catch (error) {
      throw withOwnCommand(error);
    }
  }

  static async #open(options: NodeOptions): Promise<Node> {
    check(OPTIONS, options, "", "BAD_CONFIG");
    const {
      dir,
      name,
      peers,
      clusterToken,
      skipWaitForPeers,
      join,
      log = warningsOnly(name ?? "default"),
      signal,
      insecure,
      tls,
      jwtKeyFile,
      jwtAudience,
      jwtIssuer,
      reroute: instead,
      ...rest
    } = options;
    const throwIfAborted = (): void => {
      if (signal?.aborted === true) throw new StoreError("CANCELLED", { cause: signal.reason });
    };
    throwIfAborted();
    const addresses = addressesOf({ ...rest, insecure, tls }, name ?? "default", peers);
    const readJwt = await openJwtReader(jwtKeyFile, { audience: jwtAudience, issuer: jwtIssuer });
    // Like a listening server, an open member keeps its process alive.
    const base = nodeWorld({ dir: dir ?? ".", log });
    const secured = tls === undefined ? undefined : await openMemberTls(tls, log);
    const world = {
      ...base,
      readJwt,
      disk: dir === undefined ? await memoryDisk(base) : base.disk,
      network: reroute(new WebSocketNetwork({ tls: secured?.tls, log }), instead ?? {}),
    };
    let bootstrap: Bootstrap;
    if (join !== undefined) {
      // If the directory already has a member's data, its identity comes from there.
      const hasData = (await probeDataDir(world.disk)) === "present";
      bootstrap = hasData
        ? { kind: "alone", hasJoined: true }
        : { ...(await joinCluster({ ...options, ...addresses })), skipWaitForPeers };
    } else if (peers !== undefined) {
      bootstrap = {
        kind: "static",
        clusterToken: clusterToken ?? DEFAULT_CLUSTER_TOKEN,
        members: peers,
        skipWaitForPeers,
      };
    } else {
      bootstrap = { kind: "alone" };
    }
    const aborted = deferred<void>();
    const unsubscribe = onceAborted(signal, aborted.resolve);
    warnOnLowFdLimit(log, RESERVED_FDS);
    const metrics = new NodeMetrics({ expiresAt: secured?.expiresAt, dir });
    try {
      const server = await Server.open(
        world,
        { ...rest, ...addresses, name: name ?? "default", bootstrap },
        metrics,
        aborted.promise,
      );
      if (signal?.aborted === true) await server.close({ transferLeadership: false });
      throwIfAborted();
      // A member may also stop by itself, after a fatal error.
      void server.stopped.then(() => metrics.close());
      return new Node(server, base);
    } catch (error) {
      metrics.close();
      if (StoreError.is(error, "STOPPED")) throwIfAborted();
      throw error;
    } finally {
      unsubscribe();
    }
  }

  /** The id of this member. */
  get id(): MemberId {
    return this.#server.id;
  }

  /** The name of this member. */
  get name(): string {
    return this.#server.name;
  }

  /** The id of the current leader, which may be this member. `undefined` if this member knows no leader. */
  get leader(): MemberId | undefined {
    return this.#server.status().leader;
  }

  /** The URL at which clients reach this member. `undefined` if it does not listen for clients. */
  get clientUrl(): string | undefined {
    return this.#server.clientUrl;
  }

  /** The URL at which other members reach this member. `undefined` if it does not listen for peers. */
  get peerUrl(): string | undefined {
    return this.#server.peerUrl;
  }

  /** All members of the cluster, as known to this member. */
  get members(): readonly Member[] {
    // Copy the list, because the member itself uses it.
    return structuredClone(this.#server.members()).map(printable);
  }

  /** Resolves when the member has stopped: with the error that stopped it, or with `undefined` after `close()`. */
  get closed(): Promise<StoreError | undefined> {
    return this.#server.stopped;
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
      channel: this.#server.channel(user === undefined ? undefined : { name: user }),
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
    await this.#server.close(options);
    for (const client of [...this.#clients]) await client.close();
  }

  /** Like `close`, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }
}

/** Most members accept no JSON Web Tokens, and do not load the library. */
async function openJwtReader(file: string | undefined, expected: ExpectedClaims): Promise<World["readJwt"]> {
  if (file !== undefined) return (await import("../platform/node/jwt.ts")).jwtReader(file, expected);
  if (expected.audience !== undefined) throw badConfig("jwtAudience needs jwtKeyFile");
  if (expected.issuer !== undefined) throw badConfig("jwtIssuer needs jwtKeyFile");
  return undefined;
}
