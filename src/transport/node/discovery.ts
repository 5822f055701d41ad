/** Discovery of replicas by DNS. */
import { lookup, resolveSrv } from "node:dns/promises";
import { readFile } from "node:fs/promises";
import { hostname } from "node:os";

interface Resolver {
  readonly resolveSrv: typeof resolveSrv;
  /** The text of resolv.conf. */
  readonly settings: () => Promise<string>;
}

const SYSTEM: Resolver = { resolveSrv, settings: () => readFile("/etc/resolv.conf", "utf8").catch(() => "") };

const withPort = (host: string, port: string | number): string => `${host.includes(":") ? `[${host}]` : host}:${port}`;

/**
 * Returns a function that finds the addresses for "dns:HOST", "dns:HOST:PORT" or "srv:NAME". A name without records has
 * none. Overlapping calls share one lookup, because a slow one occupies a thread of the pool.
 */
export function dnsDiscovery(source: string, resolver: Resolver = SYSTEM): () => Promise<readonly string[]> {
  const [kind, host = "", port] = source.split(":");
  const find = async (): Promise<readonly string[]> => {
    if (kind === "dns") {
      // Unlike `resolve4`, this uses the search domains and /etc/hosts, as containers expect.
      const found = await lookup(host, { all: true }).catch(noRecords);
      return found.map(({ address }) => (port === undefined ? address : withPort(address, port)));
    }
    for (const each of namesToTry(host, await resolver.settings())) {
      const found = await resolver.resolveSrv(each).catch(noRecords);
      if (found.length > 0) return found.map(({ name, port }) => withPort(name, port));
    }
    return [];
  };
  let pending: Promise<readonly string[]> | undefined;
  return () =>
    (pending ??= find().finally(() => {
      pending = undefined;
    }));
}

/** A headless service has no records while no pod has an address. */
function noRecords(error: NodeJS.ErrnoException): never[] {
  if (error.code === "ENOTFOUND" || error.code === "ENODATA") return [];
  throw error;
}

/** `resolveSrv` asks only for the name as it is. This applies the search domains, as resolv.conf(5) describes. */
function namesToTry(name: string, settings: string): readonly string[] {
  if (name.endsWith(".")) return [name];
  const last = (pattern: RegExp): string | undefined => [...settings.matchAll(pattern)].at(-1)?.[1];
  const domains = last(/^(?:search|domain)[ \t]+([^#;\n]*)/gm)?.match(/[^\s.]\S*/g) ?? [];
  const ndots = Number(last(/^options.*\bndots:(\d+)/gm) ?? 1);
  const searched = domains.map((domain) => `${name}.${domain}`);
  return name.split(".").length > ndots ? [name, ...searched] : [...searched, name];
}

/** The name of this machine, which is the name of the pod in Kubernetes. */
export const hostName: () => string = hostname;
