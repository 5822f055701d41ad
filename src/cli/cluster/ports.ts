import { isFree } from "../../platform/node/ports.ts";
import { formatAddress, isUnspecified, parseAddress } from "../../transport/address.ts";

/** The first of these addresses that is in use. */
export async function firstInUse(urls: readonly string[]): Promise<string | undefined> {
  for (const url of urls) {
    const { host, port } = parseAddress(url);
    if (!(await isFree(port, host))) return url;
  }
  return undefined;
}

/** The URL at which this host reaches its own listener. */
export function localUrl(listenUrl: string): string {
  const { host, port, secure } = parseAddress(listenUrl);
  return formatAddress(isUnspecified(host) ? "127.0.0.1" : host, port, secure);
}
