/** Lease records in a Map, in place of the state backend. */
import type { LeaseId } from "../../../src/base/ids.ts";
import type { LeaseRecord, LeaseRecords } from "../../../src/lease/lessor.ts";

export class MapRecords implements LeaseRecords {
  readonly byId = new Map<LeaseId, LeaseRecord>();
  writes = 0;

  write(record: LeaseRecord): void {
    this.writes += 1;
    this.byId.set(record.id, record);
  }

  delete({ id }: LeaseRecord): void {
    this.byId.delete(id);
  }
}
