/**
 * The keys and values of a queue (docs/internals/file-format.md). They are a stored format, which workers of several
 * releases share. Each job has one *index key*, in `ready/`, `delayed/`, `running/` or `failed/`. Its value has the version.
 */
import { concatBytes, decodeUtf8, encodeUtf8, unshared } from "../../base/bytes.ts";
import { crc32 } from "../../base/crc32.ts";
import { formatId, type LeaseId } from "../../base/ids.ts";
import { count, isObject, type Schema, text } from "../../base/validate.ts";
import type { KeyValue } from "../../protocol/key-value.ts";
import { parsedOrUndefined } from "../json.ts";

const VERSION = 1;
/** Enough for each safe integer. With a fixed length, keys sort by time. */
const TIME_DIGITS = 16;

export type WaitingFolder = "ready" | "delayed";
type TimedFolder = WaitingFolder | "failed";
export type Folder = TimedFolder | "data" | "running" | "workers";

export interface JobState {
  /** The attempts that have failed. */
  readonly attempts: number;
  /** How often in a row the job has lost its worker. */
  readonly losses: number;
}

/** An index key, as it was read. */
interface IndexKey {
  readonly key: Uint8Array;
  readonly modRevision: number;
  readonly id: string;
  /** In Unix milliseconds: when the job became due, or when it failed. */
  readonly time: number;
}

export interface IndexedJob extends IndexKey, JobState {}

export interface RunningJob extends IndexedJob {
  readonly worker: string;
}

export interface Failure {
  /** The JSON text of the job's data. */
  readonly data: string;
  readonly error: string;
  readonly attempts: number;
}

export interface StoredFailure extends IndexKey, Failure {}

export class QueueFormat {
  readonly #prefix: Uint8Array;

  constructor(name: Uint8Array) {
    this.#prefix = unshared(concatBytes([name, encodeUtf8("/")]));
  }

  folder(folder: Folder): Uint8Array {
    return this.#key(`${folder}/`);
  }

  dataKey(id: string): Uint8Array {
    return this.#key(`data/${id}`);
  }

  /** Without an id, this is the bound between the jobs before `time` and the others. */
  timedKey(folder: TimedFolder, time: number, id: string = ""): Uint8Array {
    const ms = Math.min(Math.max(0, Math.floor(time)), Number.MAX_SAFE_INTEGER);
    return this.#key(`${folder}/${String(ms).padStart(TIME_DIGITS, "0")}/${id}`);
  }

  runningKey(worker: string, id: string): Uint8Array {
    return this.#key(`running/${worker}/${id}`);
  }

  /** The key ends with its lease, like that of a lock. So `mirror` leaves it out, and the copied claims become orphans. */
  workerKey(worker: string): Uint8Array {
    return this.#key(`workers/${worker}`);
  }

  workerOf({ key }: KeyValue): string {
    return this.#rest("workers", key);
  }

  /** Like the two below, returns undefined if the key or the value is malformed, or has another version. */
  waitingJobOf(folder: WaitingFolder, kv: KeyValue): IndexedJob | undefined {
    const [index, state] = [this.#timedIndexOf(folder, kv), decode(kv, { attempts: count, losses: count })];
    return index && state && { ...index, attempts: state.attempts, losses: state.losses };
  }

  runningJobOf(kv: KeyValue): RunningJob | undefined {
    const [, worker, id] = /^([^/]+)\/(.+)$/s.exec(this.#rest("running", kv.key)) ?? [];
    const fields = decode(kv, { attempts: count, losses: count, time: count });
    if (worker === undefined || id === undefined || fields === undefined) return undefined;
    const { attempts, losses, time } = fields;
    return { key: unshared(kv.key), modRevision: kv.modRevision, id, time, attempts, losses, worker };
  }

  failureOf(kv: KeyValue): StoredFailure | undefined {
    const [index, fields] = [
      this.#timedIndexOf("failed", kv),
      decode(kv, { data: text, error: text, attempts: count }),
    ];
    return index && fields && { ...index, data: fields.data, error: fields.error, attempts: fields.attempts };
  }

  #timedIndexOf(folder: TimedFolder, { key, modRevision }: KeyValue): IndexKey | undefined {
    const [, digits, id] = /^(\d+)\/(.+)$/s.exec(this.#rest(folder, key)) ?? [];
    const time = Number(digits);
    return id === undefined || !Number.isSafeInteger(time) ? undefined : { key: unshared(key), modRevision, id, time };
  }

  #key(rest: string): Uint8Array {
    return concatBytes([this.#prefix, encodeUtf8(rest)]);
  }

  #rest(folder: Folder, key: Uint8Array): string {
    return decodeUtf8(key.subarray(this.#prefix.length + folder.length + 1));
  }
}

/** The name of a worker in keys. */
export function workerName(lease: LeaseId): string {
  return formatId(lease);
}

/** Workers that disagree about the hash still work correctly, but their claims collide. */
export function hashOfId(id: string): number {
  return crc32(encodeUtf8(id));
}

export function waitingValue({ attempts, losses }: JobState): string {
  return JSON.stringify({ version: VERSION, attempts, losses });
}

/** With the time, a job keeps its place if it is requeued. */
export function runningValue({ attempts, losses, time }: IndexedJob): string {
  return JSON.stringify({ version: VERSION, attempts, losses, time });
}

export function failedValue({ attempts, error, data }: Failure): string {
  return JSON.stringify({ version: VERSION, attempts, error, data });
}

export function workerValue(holder: string): string {
  return JSON.stringify({ version: VERSION, holder });
}

/** Ignores other fields, so that a later release can add some. */
function decode<T>({ value }: KeyValue, fields: { readonly [K in keyof T]: Schema<T[K]> }): T | undefined {
  const found = parsedOrUndefined(decodeUtf8(value));
  if (!isObject(found) || found.version !== VERSION) return undefined;
  const isValid = Object.entries<Schema<unknown>>(fields).every(([name, { validate }]) => !validate(found[name]));
  return isValid ? (found as T) : undefined;
}
