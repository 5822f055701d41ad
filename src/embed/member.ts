/** Assembles a member on Node.js: its disk, network, TLS and metrics. */
import type { BackupOptions } from "../backup/options.ts";
import { onceAborted } from "../base/abort.ts";
import { badConfig, StoreError } from "../base/errors.ts";
import type { RoutedMember } from "../client/router.ts";
import type { Disk } from "../platform/disk.ts";
import type { Logger } from "../platform/log.ts";
import { openBackupUrl, relativePathOf } from "../platform/node/backup-url.ts";
import { warnOnLowFdLimit } from "../platform/node/fd-limit.ts";
import { absolutePath } from "../platform/node/files.ts";
import type { ExpectedClaims } from "../platform/node/jwt.ts";
import { quoted } from "../platform/node/own-command.ts";
import { volumeSize } from "../platform/node/resources.ts";
import { nodeWorld } from "../platform/node/world.ts";
import type { World } from "../platform/world.ts";
import type { Member } from "../protocol/key-value.ts";
import { findSelfIn } from "../raft-host/bootstrap/initial-state.ts";
import { type Bootstrap, DEFAULT_CLUSTER_TOKEN, type RaftHostWorld } from "../raft-host/options.ts";
import { RESERVED_FDS } from "../server/listeners/websocket.ts";
import type { ServerOptions } from "../server/options.ts";
import { Server } from "../server/server.ts";
import { probeDataDir } from "../storage/data-dir.ts";
import { isSameAddress, parseListenAddress } from "../transport/address.ts";
import { advertiseUrlOf } from "../transport/node/advertise-address.ts";
import { reroute } from "../transport/node/reroute.ts";
import { WebSocketNetwork } from "../transport/node/websocket.ts";
import { addressesOf } from "./addresses.ts";
import { connect } from "./connect.ts";
import { NodeMetrics } from "./metrics.ts";
import type { NodeOptions } from "./options.ts";
import { openMemberTls } from "./tls.ts";

/** The options of a member. They are plain data, so that they can be sent to a worker thread. */
export type MemberOptions = Omit<NodeOptions, "log" | "signal" | "thread" | "autopilot">;

/** What a member needs from the application, and cannot be copied to another thread. */
export interface MemberHooks {
  readonly log: Logger;
  /** Cancels the opening. */
  readonly signal?: AbortSignal | undefined;
  /** The member only saves a snapshot, so its data may be sealed. */
  readonly isForSnapshot?: boolean;
  /** The memory limit of the process, as the application's thread sees it. Default: as this thread sees it. */
  readonly memoryLimitBytes?: number;
  readonly isInThread?: boolean;
}

/** What `Node` needs of its member. The member may run in another thread, so only plain data crosses this interface. */
export type LocalMember = Pick<
  Server,
  | "id"
  | "name"
  | "clientUrl"
  | "peerUrl"
  | "leader"
  | "members"
  | "memberMetrics"
  | "onFailure"
  | "awaitsExpiry"
  | "onExpiryEnded"
  | "stopped"
  | "close"
> &
  RoutedMember;

export interface Assembled {
  readonly world: RaftHostWorld;
  readonly serverOptions: Omit<ServerOptions, "bootstrap">;
  /** The caller must close them. */
  readonly newMetrics: () => NodeMetrics;
}

/** Opens nothing that must be closed. Throws `BAD_CONFIG`. */
export async function assemble(
  options: MemberOptions,
  { log, memoryLimitBytes, isInThread }: MemberHooks,
): Promise<Assembled> {
  const {
    dir,
    name = "default",
    peers,
    clusterToken: _token,
    skipWaitForPeers: _skip,
    join: _join,
    insecure,
    tls,
    jwtKeyFile,
    jwtAudience,
    jwtIssuer,
    reroute: instead,
    backup: givenBackup,
    ...rest
  } = options;
  const backup = givenBackup && (await withTarget(givenBackup));
  const addresses = addressesOf({ ...rest, insecure, tls }, name, peers);
  const readJwt = await openJwtReader(jwtKeyFile, { audience: jwtAudience, issuer: jwtIssuer });
  // Like a listening server, an open member keeps its process alive.
  const base = nodeWorld({ dir: dir ?? ".", log, memoryLimitBytes });
  const secured = tls === undefined ? undefined : await openMemberTls(tls, log);
  const world = {
    ...base,
    volumeBytes: dir === undefined ? undefined : await volumeSize(dir),
    isDiskInMemory: dir === undefined,
    isInThread,
    readJwt,
    backupUrl: givenBackup?.url,
    recoverCommand: dir === undefined ? undefined : `quorate recover --data-dir ${quoted(absolutePath(dir))}`,
    recoverTargetCommand: givenBackup?.url && `quorate recover ${quoted(absoluteUrl(givenBackup.url))}`,
    saveCommand: dir && `quorate snapshot save FILE --data-dir ${quoted(absolutePath(dir))}`,
    disk: dir === undefined ? await memoryDisk(base) : base.disk,
    checkpointRevisions: dir === undefined ? undefined : base.checkpointRevisions,
    network: reroute(new WebSocketNetwork({ tls: secured?.tls, log }), instead ?? {}),
  };
  const newMetrics = (): NodeMetrics => new NodeMetrics({ expiresAt: secured?.expiresAt, dir });
  warnOnLowFdLimit(log, RESERVED_FDS);
  return { world, serverOptions: { ...rest, ...addresses, name, backup }, newMetrics };
}

/** An operator may run a command in another directory. */
function absoluteUrl(backupUrl: string): string {
  const path = relativePathOf(backupUrl);
  return path === undefined ? backupUrl : `file:${absolutePath(path)}`;
}

async function withTarget({ url, ...backup }: BackupOptions): Promise<BackupOptions> {
  return url === undefined ? backup : { ...backup, target: await openBackupUrl(url) };
}

/** Opens a member in this thread. Throws the errors of `Node.open`. */
export async function openMember(options: MemberOptions, hooks: MemberHooks): Promise<Server> {
  const { signal, isForSnapshot } = hooks;
  const { peers, clusterToken, skipWaitForPeers, join } = options;
  const throwIfAborted = (): void => {
    if (signal?.aborted === true) throw new StoreError("CANCELLED", { cause: signal.reason });
  };
  throwIfAborted();
  const { world, serverOptions, newMetrics } = await assemble(options, hooks);
  let bootstrap: Bootstrap;
  if (join !== undefined) {
    // If the directory already has a member's data, its identity comes from there.
    const hasData = (await probeDataDir(world.disk)) === "present";
    bootstrap = hasData
      ? { kind: "alone", hasJoined: true }
      : { ...(await joinCluster({ ...options, ...serverOptions }, signal)), skipWaitForPeers };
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
  const aborted = Promise.withResolvers<void>();
  const unsubscribe = onceAborted(signal, aborted.resolve);
  const metrics = newMetrics();
  try {
    const server = await Server.open(world, { ...serverOptions, bootstrap }, metrics, aborted.promise);
    if (signal?.aborted === true) await server.close({ transferLeadership: false });
    throwIfAborted();
    if (isForSnapshot !== true) await stopIfSealed(server, world);
    // A member may also stop by itself, after a fatal error.
    void server.stopped.then(() => metrics.close());
    return server;
  } catch (error) {
    metrics.close();
    if (StoreError.is(error, "STOPPED")) throwIfAborted();
    throw error;
  } finally {
    unsubscribe();
  }
}

/** Only the autopilot can go on after a seal. After a crash, the member may find the seal later, in its log. */
async function stopIfSealed(
  server: Server,
  { recoverCommand: command = "quorate recover" }: RaftHostWorld,
): Promise<void> {
  const check = (): void => {
    if (!server.raftHost.machine.generation.isSealed) return;
    const message = `quorate: the cluster has stopped cleanly with the option backup. Start with that option again, and with the autopilot. To go on without them, run \`${command}\``;
    server.fail(new StoreError("DATA_DIR_MISMATCH", { message, details: { command } }));
  };
  server.onMembers(check);
  check();
  if (!server.isRunning) throw await server.stopped;
}

async function joinCluster(
  options: MemberOptions,
  signal: AbortSignal | undefined,
): Promise<Extract<Bootstrap, { readonly kind: "join" }>> {
  const { join, listenPeerUrl, name } = options;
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

/** Loaded lazily, because members with a data directory do not need this module's library. */
async function memoryDisk(base: World): Promise<Disk> {
  const { MemoryDisk } = await import("../platform/memory-disk.ts");
  return new MemoryDisk({ clock: base.clock, random: base.random });
}

/** Most members accept no JSON Web Tokens, and do not load the library. */
async function openJwtReader(file: string | undefined, expected: ExpectedClaims): Promise<World["readJwt"]> {
  if (file !== undefined) return (await import("../platform/node/jwt.ts")).jwtReader(file, expected);
  if (expected.audience !== undefined) throw badConfig("jwtAudience needs jwtKeyFile");
  if (expected.issuer !== undefined) throw badConfig("jwtIssuer needs jwtKeyFile");
  return undefined;
}
