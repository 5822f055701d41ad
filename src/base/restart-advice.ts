/** An autoscaler takes pods without a quorum for idle, and removes them. Their volumes stay. */
export const STATEFULSET_ADVICE =
  "A StatefulSet must run the missing voters' pods again: if its autoscaler has removed them, raise `minReplicas` (docs/operations/kubernetes.md#a-lost-quorum)";

/** A recovery may lose acknowledged writes. So every text that advises one says this first. */
export function restartAdvice(isInPod: boolean = false, who: string = "the old replicas"): string {
  const advice = `First run ${who} again on their disks, with the last good release if they crash. That loses nothing`;
  return isInPod ? `${advice}. ${STATEFULSET_ADVICE}` : advice;
}
