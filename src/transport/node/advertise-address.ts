/**
 * The advertise address of a member that listens on every address of its machine: where to listen, and which address to
 * advertise.
 */
import { createSocket } from "node:dgram";
import { isIPv4 } from "node:net";
import { networkInterfaces } from "node:os";
import type { Clock, Timer } from "../../platform/clock.ts";
import type { Logger } from "../../platform/log.ts";
import { type Address, formatAddress, isLoopback, isUnspecified, parseAddress } from "../address.ts";

/** Addresses reserved for documentation. No machine has them, so the system would use its default route to them. */
const ANYWHERE = { udp4: "192.0.2.1", udp6: "2001:db8::1" } as const;
/** A link-local IPv6 address works only together with the name of an interface. */
const LINK_LOCAL = /^(169\.254\.|fe[89ab])/;
const CHECK_MS = 5_000;

function ownAddresses(): readonly string[] {
  return Object.values(networkInterfaces()).flatMap((each = []) => each.map(({ address }) => address));
}

/** Whether other machines can connect to this address. */
const isExternal = (address: string): boolean => !isLoopback(address) && !LINK_LOCAL.test(address);

/**
 * Where to listen for every address of the machine. With 0.0.0.0, a member on an IPv6-only machine would be
 * unreachable. With "::", it could not listen on a machine without IPv6.
 */
export function listeningHost(host: string): string {
  if (!isUnspecified(host)) return host;
  const own = ownAddresses();
  if (own.every(isIPv4)) return "0.0.0.0";
  const external = own.filter(isExternal);
  return external.length > 0 && !external.some(isIPv4) ? "::" : host;
}

/**
 * The URL to advertise. If the member listens on every address, the URL has the address of the default route, as in
 * etcd. Without a default route, the URL has the address of a network interface, and without a network 127.0.0.1.
 */
export async function advertiseUrlOf({ host: given, port, secure }: Omit<Address, "path">): Promise<string> {
  const host = listeningHost(given);
  if (!isUnspecified(host)) return formatAddress(host, port, secure);
  const takes = (address: string): boolean => isExternal(address) && (host === "::" || isIPv4(address));
  const routed = [await sourceTowards("udp4"), await sourceTowards("udp6")].filter((address) => address !== undefined);
  return formatAddress([...routed, ...ownAddresses()].find(takes) ?? "127.0.0.1", port, secure);
}

/**
 * Warns when the machine loses the address that `advertiseUrlOf` has chosen, as after a new DHCP lease. The member goes on,
 * because the interface may only flap.
 */
export function watchAdvertisedUrl(url: string, clock: Clock, log: Logger): Timer {
  const { host } = parseAddress(url);
  let wasOwn = true;
  return clock.every(CHECK_MS, () => {
    let isOwn: boolean;
    try {
      isOwn = isLoopback(host) || ownAddresses().includes(host);
    } catch {
      // For example, no file descriptor is free.
      return;
    }
    if (isOwn === wasOwn) return;
    wasOwn = isOwn;
    if (isOwn) log.info({ url }, "this machine has its advertised address again");
    else
      log.warn(
        { url },
        "this machine has lost its advertised address, so others cannot connect to it. If it has a new one, restart this process",
      );
  });
}

/** The source address of the default route. Connecting a UDP socket selects it, and sends nothing. */
function sourceTowards(type: "udp4" | "udp6"): Promise<string | undefined> {
  return new Promise((resolve) => {
    const socket = createSocket(type);
    const done = (error: Error | undefined): void => {
      // Without a route, connecting fails, and the socket has no useful address.
      const address = error === undefined ? socket.address().address : undefined;
      socket.close();
      resolve(address);
    };
    socket.once("error", done);
    // Node's types leave out that the callback also gets errors.
    socket.connect(9, ANYWHERE[type], done as () => void);
  });
}
