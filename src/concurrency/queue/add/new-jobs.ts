/** Checks the data and the options of a new job, and gives it its id. */
import { encodeUtf8, toHex } from "../../../base/bytes.ts";
import { malformedRequest, StoreError } from "../../../base/errors.ts";
import { bytesOf } from "../../../client/kv.ts";
import type { Validated } from "../../../client/value-schema.ts";
import { idPrefixOf, storedTime } from "../format.ts";
import { type QueueHost, wallNowOf } from "../host.ts";
import type { AddOptions } from "../job.ts";
import { AddOp, newJobWrites } from "./add.ts";
import { jsonOfData } from "./data.ts";

const DATA_BYTES_MAX = 64 << 10;
const NAME_BYTES_MAX = 256;

/** A job's data key, stored or not. */
export interface DataKey {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly modRevision: number;
}

/** Applies the queue's schema. */
export type Reader<T> = (data: DataKey) => Validated<T> | Promise<Validated<T>>;

export class NewJobs {
  readonly #host: QueueHost;
  readonly #read: Reader<unknown>;
  #generatedIds = 0;

  constructor(host: QueueHost, read: Reader<unknown>) {
    this.#host = host;
    this.#read = read;
  }

  /** Returns a promise only if the schema is asynchronous. */
  prepare(data: unknown, options: AddOptions): AddOp | Promise<AddOp> {
    const { id, group, delayMs = 0, keepDueTime } = options;
    checkName(id, "job id");
    checkName(group, "group");
    if (group !== undefined && delayMs > 0) throw malformedRequest("a job of a group cannot have a delayMs");
    // An id names one job across all groups, so a repeated add could neither keep its group nor its order.
    if (group !== undefined && id !== undefined) {
      throw malformedRequest(
        "a job of a group cannot have an id. Leave the id out: the generated one is the same in each attempt. " +
          "To drop duplicates, add the job in a transaction with an idempotency key",
      );
    }
    if (keepDueTime && id === undefined) throw malformedRequest("keepDueTime needs an id");
    return this.build(data, options);
  }

  /**
   * Like `prepare`, but checks only the data. The schema gets the JSON, and not `data`, because a worker gets only that. An add
   * with both an id and a group does nothing if the id is in the queue.
   */
  build(
    data: unknown,
    { id: ownId, group, delayMs = 0, priority = "normal", keepDueTime }: AddOptions,
  ): AddOp | Promise<AddOp> {
    const [host, json] = [this.#host, jsonOfData(data)];
    const [value, now] = [encodeUtf8(json), wallNowOf(host)];
    if (value.length > DATA_BYTES_MAX) throw dataTooLarge(value.length);
    const dueAt = delayMs > 0 ? storedTime(Math.ceil(host.client.host.clock.wallNow() + delayMs)) : undefined;
    const id = ownId ?? this.#newId(dueAt ?? now);
    const writes = newJobWrites(host, id, { data: value, dueAt, group, priority }, now);
    const add = new AddOp(
      host,
      id,
      writes,
      ownId === undefined || group !== undefined ? undefined : { data: json, dueAt, priority, keepDueTime },
    );
    const ifValid = (validated: Validated<unknown>): AddOp => {
      if ("error" in validated) throw validated.error;
      return add;
    };
    const validated = this.#read({ key: add.txn.compare[0]!.key, value, modRevision: 0 });
    return "then" in validated ? validated.then(ifValid) : ifValid(validated);
  }

  /** The time lets `get` find the job. The counter keeps the jobs of one transaction in order. */
  #newId(time: number): string {
    const counter = (this.#generatedIds++ & 0xffff).toString(16).padStart(4, "0");
    return idPrefixOf(time) + counter + toHex(this.#host.client.host.random.bytes(11));
  }
}

function dataTooLarge(bytes: number): StoreError {
  const message = `quorate: the data of a job may have ${DATA_BYTES_MAX} bytes, and this job has ${bytes}`;
  return new StoreError("REQUEST_TOO_LARGE", { message, details: { bytes, limit: DATA_BYTES_MAX } });
}

export function checkName(name: string | undefined, what: string): void {
  if (name === undefined) return;
  const { length } = bytesOf(name, what);
  if (length === 0 || length > NAME_BYTES_MAX) throw malformedRequest(`a ${what} has 1 to ${NAME_BYTES_MAX} bytes`);
}
