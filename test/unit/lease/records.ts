/** Lease records in a Map, in place of the state backend. */
import type { LeaseId } from "../../../src/base/ids.ts";
import type { ExpiryOptions } from "../../../src/lease/expiry.ts";
import { type LeaseRecord, LeaseTable } from "../../../src/lease/lease.ts";
import { type LeaseRecords, Lessor } from "../../../src/lease/lessor.ts";

export const SEED: Uint8Array = new Uint8Array(8);
export const NO_RECORDS: LeaseRecords = { write() {}, delete() {}, clockAdvanced() {} };
export const NONE_DEDICATED: ExpiryOptions = { isDedicated: () => false, minimumTtl: 2 };

export const emptyLessor = (records: LeaseRecords = NO_RECORDS): Lessor => new Lessor(records, new LeaseTable(SEED));

export class MapRecords implements LeaseRecords {
  readonly byId = new Map<LeaseId, LeaseRecord>();
  writes = 0;

  write({ id, serial, grantedTtl, expiresAt, owner, isRenewable }: LeaseRecord): void {
    this.writes += 1;
    this.byId.set(id, { id, serial, grantedTtl, expiresAt, owner, isRenewable });
  }

  clockAdvanced(): void {}

  delete({ id }: LeaseRecord): void {
    this.byId.delete(id);
  }
}
