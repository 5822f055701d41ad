/** The smallest majority of `count` voters: the size of their quorum. */
export function majority(count: number): number {
  return Math.floor(count / 2) + 1;
}
