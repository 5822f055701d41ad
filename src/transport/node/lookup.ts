/**
 * DNS lookups for outgoing connections. If the first name server is down, a lookup takes 5 seconds or more, but a
 * connection attempt times out earlier. So the next attempt waits for the same lookup, or gets its late result.
 */
import { lookup as ask, type LookupAddress } from "node:dns";
import type { LookupFunction } from "node:net";
import { now } from "../../platform/node/real-time.ts";

type LookupResult = readonly [NodeJS.ErrnoException | null, LookupAddress[]];

const cache = new Map<string, { readonly pending: Promise<LookupResult>; expiresAt: number }>();

export const lookup: LookupFunction = (host, { all, ...options }, callback) => {
  const cacheKey = JSON.stringify([host, options]);
  const startedAt = now();
  // Each deploy may bring new host names.
  for (const [key, { expiresAt }] of cache) if (expiresAt <= startedAt) cache.delete(key);
  let found = cache.get(cacheKey);
  if (found === undefined) {
    const pending = new Promise<LookupResult>((resolve) =>
      ask(host, { ...options, all: true }, (...result) => {
        // A result is cached for as long as the lookup took. So a quick result is never stale.
        cache.get(cacheKey)!.expiresAt = 2 * now() - startedAt;
        resolve(result);
      }),
    );
    found = { pending, expiresAt: Number.POSITIVE_INFINITY };
    cache.set(cacheKey, found);
  }
  void found.pending.then(([error, addresses]) => {
    if (error !== null || all === true) callback(error, addresses);
    else callback(null, addresses[0]!.address, addresses[0]!.family);
  });
};
