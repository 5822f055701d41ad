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
