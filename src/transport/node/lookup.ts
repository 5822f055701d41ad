/**
 * DNS lookups for outgoing connections. If the first name server is down, a lookup takes 5 seconds or more, but a
 * connection attempt times out earlier. So the next attempt waits for the same lookup, or gets its late result.
 */
import { lookup as ask, type LookupAddress } from "node:dns";
import type { LookupFunction } from "node:net";
import { now } from "../../platform/node/real-time.ts";

type LookupResult = readonly [NodeJS.ErrnoException | null, LookupAddress[]];

const known = new Map<string, { readonly answer: Promise<LookupResult>; endsAt: number }>();

export const lookup: LookupFunction = (host, { all, ...options }, callback) => {
  const question = JSON.stringify([host, options]);
  const begunAt = now();
  let found = known.get(question);
  if (found === undefined || found.endsAt <= begunAt) {
    const answer = new Promise<LookupResult>((resolve) =>
      ask(host, { ...options, all: true }, (...result) => {
        // A result is cached for as long as the lookup took. So a quick result is never stale.
        known.get(question)!.endsAt = 2 * now() - begunAt;
        resolve(result);
      }),
    );
    found = { answer, endsAt: Number.POSITIVE_INFINITY };
    known.set(question, found);
  }
  void found.answer.then(([error, addresses]) => {
    if (error !== null || all === true) callback(error, addresses);
    else callback(null, addresses[0]!.address, addresses[0]!.family);
  });
};
