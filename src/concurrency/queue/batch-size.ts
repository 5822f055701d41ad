/** The size of a batch that fits the members' `maxTxnOps` and `maxRequestBytes`. A client learns these only from errors. */
import { StoreError } from "../../base/errors.ts";

export class BatchSize {
  max: number;

  constructor(max: number) {
    this.max = max;
  }

  /** Call this if a batch of this size has failed. Returns true if nothing was written, and a smaller batch may fit. */
  shrinkAfter(error: unknown, size: number): boolean {
    const isTooLong = StoreError.is(error, "TOO_MANY_OPS") || StoreError.is(error, "REQUEST_TOO_LARGE");
    if (!isTooLong || size <= 1) return false;
    this.max = Math.min(this.max, Math.ceil(size / 2));
    return true;
  }
}
