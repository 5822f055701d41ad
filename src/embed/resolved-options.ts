/** Completes the options of a replica with the autopilot, in the application's thread. */
import { toHex } from "../base/bytes.ts";
import { badConfig } from "../base/errors.ts";
import { relativePathOf } from "../platform/node/backup-url.ts";
import { absolutePath } from "../platform/node/files.ts";
import { NodeRandom } from "../platform/node/random.ts";
import type { Random } from "../platform/random.ts";
import { parseListenAddress } from "../transport/address.ts";
import { hostName } from "../transport/node/discovery.ts";
import type { MemberOptions } from "./member.ts";

/** The options with a name, and with absolute paths of the data directory and the backup target. */
export type ResolvedOptions = MemberOptions & { readonly name: string };

/** The application may change its working directory before a worker thread or a takeover uses the paths. Throws `BAD_CONFIG`. */
export function resolvedOptions(asGiven: MemberOptions): ResolvedOptions {
  const given = withAbsoluteTarget(asGiven);
  const name = given.name ?? defaultName(given, new NodeRandom());
  return { ...given, name, dir: given.dir === undefined ? undefined : absolutePath(given.dir) };
}

function withAbsoluteTarget(options: MemberOptions): MemberOptions {
  const { backup, listenPeerUrl, peers } = options;
  const path = relativePathOf(backup?.url ?? "");
  if (path === undefined) return options;
  // With a target of its own, each replica would found a cluster of its own.
  if ((listenPeerUrl ?? peers) !== undefined) {
    throw badConfig(
      `all replicas need the same backup target, but file:${path} is relative: use an s3:, gs: or az: URL, or the absolute path of a volume that they share`,
    );
  }
  return { ...options, backup: { ...backup, url: `file:${absolutePath(path)}` } };
}

/** The same options must give each replica another name, also on one machine. */
function defaultName({ peers, listenPeerUrl }: MemberOptions, random: Random): string {
  if (peers !== undefined) return hostName();
  if (listenPeerUrl === undefined) return "default";
  return `${hostName()}-${parseListenAddress(listenPeerUrl).port || toHex(random.bytes(3))}`;
}
