/** Validates a member's listen and advertise addresses, before anything is created. */
import { badConfig } from "../base/errors.ts";
import type { StaticMember } from "../raft-host/options.ts";
import type { ServerOptions } from "../server/options.ts";
import {
  isLoopback,
  isSameAddress,
  isUnspecified,
  noCertificate,
  parseAddress,
  parseListenAddress,
  parseReachableAddress,
} from "../transport/address.ts";
import { listenersOf, type MemberTls } from "./tls.ts";

type Addresses = Pick<ServerOptions, "listenClientUrl" | "listenPeerUrl" | "advertiseClientUrl" | "advertisePeerUrl">;

interface AddressOptions extends Addresses {
  readonly secret?: string | undefined;
  readonly tls?: MemberTls | undefined;
  readonly insecure?: boolean | undefined;
}

/**
 * By default, a member listens on its own addresses from the member list. Throws `BAD_CONFIG`, also if an
 * unauthenticated port would be exposed to other machines.
 */
export function addressesOf(options: AddressOptions, name: string, peers: readonly StaticMember[] = []): Addresses {
  const { secret, insecure = false } = options;
  const listeners = listenersOf(options.tls);
  const self = peers.find((peer) => peer.name === name);
  const listenClientUrl = options.listenClientUrl ?? self?.clientUrl;
  const listenPeerUrl = options.listenPeerUrl ?? self?.peerUrl;
  let { advertiseClientUrl, advertisePeerUrl } = options;
  if (peers.length > 1) for (const { peerUrl } of peers) parseReachableAddress(peerUrl);

  if (listenClientUrl !== undefined) {
    const { host, secure } = parseListenAddress(listenClientUrl);
    if (!secure && options.tls?.certFile !== undefined) {
      throw badConfig(
        `${listenClientUrl} is not encrypted, but a certificate for clients is configured: use wss:// or https://`,
      );
    }
    if (secure && listeners.clients === undefined) throw noCertificate(listenClientUrl);
    const requiresCertificates = secure && listeners.clients?.requiresCertificate === true;
    if (!isLoopback(host) && !requiresCertificates && !insecure) {
      throw badConfig(
        `${listenClientUrl} is not a loopback address, and anyone who can reach it may read and write everything: require client certificates (tls.trustedCaFile, --trusted-ca-file), or allow this (insecure, --insecure)`,
      );
    }
    const listed = self?.clientUrl;
    if (isUnspecified(host) && listed !== undefined && !isUnspecified(parseAddress(listed).host)) {
      advertiseClientUrl ??= listed;
    }
  }
  if (listenPeerUrl !== undefined) {
    const { host, secure } = parseListenAddress(listenPeerUrl);
    if (!secure && options.tls?.peerCertFile !== undefined) {
      throw badConfig(
        `${listenPeerUrl} is not encrypted, but a peer certificate is configured: use wss:// or https://`,
      );
    }
    if (secure && listeners.members === undefined) throw noCertificate(listenPeerUrl);
    const requiresCertificates = secure && listeners.members?.requiresCertificate === true;
    if (!isLoopback(host) && !requiresCertificates && secret === undefined) {
      throw badConfig(
        `${listenPeerUrl} is not a loopback address: members need certificates there (tls.trustedCaFile, --trusted-ca-file), or a cluster secret (secret, --secret-file)`,
      );
    }
  }
  if (self !== undefined && options.listenPeerUrl !== undefined) advertisePeerUrl ??= self.peerUrl;
  for (const url of [advertiseClientUrl, advertisePeerUrl]) if (url !== undefined) parseReachableAddress(url);
  if (self !== undefined && advertisePeerUrl !== undefined && !isSameAddress(self.peerUrl, advertisePeerUrl)) {
    throw badConfig(`the list of members has ${name} at ${self.peerUrl}, but advertisePeerUrl is ${advertisePeerUrl}`);
  }
  return { listenClientUrl, listenPeerUrl, advertiseClientUrl, advertisePeerUrl };
}
