/** Discovery of replicas by DNS. */
import { lookup, resolveSrv } from "node:dns/promises";
import { hostname } from "node:os";

const withPort = (host: string, port: string | number): string => `${host.includes(":") ? `[${host}]` : host}:${port}`;

/** Returns the addresses for "dns:HOST", "dns:HOST:PORT" or "srv:NAME". A name without records has none. */
export async function discoverByDns(
  source: string,
  resolver: { readonly resolveSrv: typeof resolveSrv } = { resolveSrv },
): Promise<readonly string[]> {
  const [kind, host = "", port] = source.split(":");
  try {
    if (kind === "srv") return (await resolver.resolveSrv(host)).map(({ name, port }) => withPort(name, port));
    // Unlike `resolve4`, this uses the search domains and /etc/hosts, as containers expect.
    const found = await lookup(host, { all: true });
    return found.map(({ address }) => (port === undefined ? address : withPort(address, port)));
  } catch (error) {
    // A headless service has no records while no pod has an address.
    if (["ENOTFOUND", "ENODATA"].includes((error as NodeJS.ErrnoException).code ?? "")) return [];
    throw error;
  }
}

/** The name of this machine, which is the name of the pod in Kubernetes. */
export const hostName: () => string = hostname;
