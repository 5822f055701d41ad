/**
 * Which address leads to a member. Replicas on separate hosts all advertise the same client URL on loopback, and on each
 * host it leads to another member, or to none.
 */
import type { Member } from "../protocol/key-value.ts";
import { isLoopbackUrl } from "./address.ts";

type Urls = Pick<Member, "clientUrls" | "peerUrls">;

/** The URL to show for a member: its client URL, unless only its peer URL says on which host it runs. */
export function displayUrlOf({ clientUrls: [clientUrl], peerUrls: [peerUrl] }: Urls): string {
  if (clientUrl === undefined || peerUrl === undefined) return clientUrl ?? peerUrl ?? "";
  return isLoopbackUrl(clientUrl) && !isLoopbackUrl(peerUrl) ? peerUrl : clientUrl;
}

/**
 * The client URLs of `member` that a client can use, if it has reached the member `via` at the URL `dialed`. A URL on loopback
 * counts only if it is another member's on the client's own host.
 */
export function usableClientUrls(member: Urls, via: Urls | undefined, dialed: string): readonly string[] {
  const isNeighbor = (url: string): boolean =>
    via !== undefined &&
    isLoopbackUrl(dialed) &&
    hostOf(member) === hostOf(via) &&
    // The client has another address for `via`. If that is a tunnel, this URL leads to some other process.
    !via.clientUrls.includes(url);
  return member.clientUrls.filter((url) => !isLoopbackUrl(url) || isNeighbor(url));
}

/** Never throws: the member list of an etcd may have URLs that are no addresses for us. */
function hostOf({ peerUrls: [url] }: Urls): string {
  return url === undefined || isLoopbackUrl(url) ? "localhost" : url.replace(/^\w+:\/\/|:\d+$/g, "");
}
