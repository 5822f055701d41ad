/** A recovery may lose acknowledged writes. So every text that advises one says this first. */
export function restartAdvice(who: string = "the old replicas"): string {
  return `First run ${who} again on their disks, with the last good release if they crash. That loses nothing`;
}
