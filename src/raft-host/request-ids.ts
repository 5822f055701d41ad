/**
 * Ids (refs) for requests to other members. A response may arrive after this member has restarted. So each start of a
 * member uses its own range of ids.
 */
const STARTS = 2 ** 20;
const REFS_PER_START = 2 ** 32;

/** The first of the 2^32 ids of one start. */
export function firstRef(incarnation: number): number {
  return (incarnation % STARTS) * REFS_PER_START + 1;
}

/** The id after `ref`. A busy member can use up its range within days. It must not go on into that of its next start. */
export function refAfter(ref: number): number {
  return ref % REFS_PER_START === 0 ? ref - REFS_PER_START + 1 : ref + 1;
}
