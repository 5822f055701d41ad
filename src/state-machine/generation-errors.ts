/** The errors of a generation that has ended, with their advice for operators. */
import { StoreError } from "../base/errors.ts";
import type { Generation } from "./records.ts";

/** The error for all commands and reads, if the generation has ended. */
export function endOf({ isSealed, rolledBackTo }: Generation): StoreError | undefined {
  if (isSealed) return sealedError();
  return rolledBackTo > 0 ? rolledBackError() : undefined;
}

export const ROLLED_BACK =
  "the cluster has stopped, because its backups have writes that its data directories lack. Either its volumes were restored, or a copy of them has run with the same backup URL";

/** The member cannot know which side is the original. So this names both ways out, with the steps that the caller knows. */
export function rolledBackAdvice(
  recover: string = "run `quorate recover URL`",
  save: string = "run `quorate snapshot save FILE` on a voter",
  restore: string = "run `quorate snapshot restore FILE --data-dir NEW_DIR --name NAME`",
): string {
  return [
    ROLLED_BACK,
    `To go on with the backups, and lose the writes that they lack, ${recover}`,
    `To go on with the data directories instead, as after such a copy, ${save}, and ${restore}`,
    "Then stop all replicas, and give them a new backup URL. Start only that replica, with NEW_DIR. Once it is ready, start the others with empty directories (docs/operations/backup-and-restore.md#restored-volumes)",
  ].join(". ");
}

export function rolledBackError(): StoreError {
  return new StoreError("STOPPED", { message: `quorate: ${rolledBackAdvice()}` });
}

function sealedError(): StoreError {
  const message =
    "quorate: the voters have closed, so the cluster has stopped. The next replica with `autopilot` and `backup` starts it again";
  return new StoreError("STOPPED", { message });
}
