/**
 * What a backup target does on any object store: it hedges and retries requests, renews credentials, uploads in parts, resumes
 * downloads, follows pages, and keeps credentials out of errors. Each store's own file only sends single requests.
 */
// Imported under another name, because some bundles declare `createRequire` themselves.
import { createRequire as requireFrom } from "node:module";
import type { Readable } from "node:stream";
import { unlessAborted } from "../../../base/abort.ts";
import { exponentialBackoff } from "../../../base/backoff.ts";
import { badConfig, messageOf, StoreError } from "../../../base/errors.ts";
import type { BackupTarget } from "../../backup-target.ts";
import { type Clock, pauseAwareTimeout, type Timer } from "../../clock.ts";
import { hedged } from "../../hedge.ts";

/** The smallest part that S3 allows. R2 needs equal parts, and Google multiples of 256 KiB. One is in memory at a time. */
const PART_BYTES = 5 << 20;
/** A request is sent again after this long without a response, plus the time for its body. A shutdown has only seconds. */
const SILENCE_MS = 1_000;
const COPIES_MAX = 3;
/** The time that a body gets, unless the last large one was slower. */
const MS_PER_BYTE = 0.001;
const LARGE_BYTES = 1 << 20;
/** The retries end well within the eight seconds of a call, so that its error names the cause. */
const RETRIES_MAX = 3;
const BACKOFF_MS = 100;
/** Google allows about one write of a name in a second. */
const RATE_LIMIT_BACKOFF_MS = 1_000;
/** The body of an error may be a whole page from a proxy. */
const MESSAGE_LENGTH_MAX = 2_000;

const CONNECTION_ERRORS = /^(ECONNRESET|ECONNREFUSED|EPIPE|ETIMEDOUT|EHOSTUNREACH|ENETUNREACH|EAI_AGAIN)$/;

export interface Location {
  readonly bucket: string;
  /** Empty, or ends with a slash. */
  readonly prefix: string;
  readonly endpoint: string | undefined;
}

/** An upload in parts. */
interface Upload {
  readonly key: string;
  readonly id: string;
}

interface Part {
  /** Counts from 0. */
  readonly index: number;
  /** Where the part begins in the object. */
  readonly offset: number;
  /** Never empty. All parts but the last have the same size. */
  readonly body: Buffer;
  readonly isLast: boolean;
}

interface StoredPart {
  /** What `completeUpload` needs to know of this part. */
  readonly tag: string;
  /** Whether the store gives the same bytes another tag each time, and forgets the earlier one. */
  readonly isTagUnique?: boolean;
}

interface Download {
  readonly body: Readable;
  /** Changes when the object is overwritten. */
  readonly version: string | undefined;
  /** Whether the response has a `Content-Range`. */
  readonly isRange: boolean;
}

/** Asks for an object from `offset` on. The request must fail if the object no longer has this version. */
interface Resume extends Pick<Download, "version"> {
  readonly offset: number;
}

interface Page {
  readonly keys: readonly string[];
  /** Undefined on the last page. */
  readonly nextToken: string | undefined;
}

/**
 * Why a request has failed. After "credentials", a new client sends it once more. After "transient" and "rate limit", it is
 * retried with backoff. "retention" means that a policy of the bucket forbids to overwrite or delete the object.
 */
export type FailureKind = "credentials" | "transient" | "rate limit" | "retention" | "permanent";

/** The usual meaning of an HTTP status. `status` is undefined if there was no response. */
export function failureKindOf({ code }: NodeJS.ErrnoException, status: number | undefined): FailureKind {
  if (status === 401 || status === 403) return "credentials";
  if (status === 429) return "rate limit";
  if (status === 408 || (status !== undefined && status >= 500)) return "transient";
  return CONNECTION_ERRORS.test(`${code}`) ? "transient" : "permanent";
}

/** It has no cause, because the errors of the libraries have the request and the response as fields. */
class RequestFailure extends Error {
  readonly kind: FailureKind;
  /** Set if the store is full, or forbids the request. See `BackupTarget`. */
  readonly code: "ENOSPC" | "EROFS" | undefined;

  constructor(kind: FailureKind, message: string, status: number | undefined) {
    super(message);
    this.kind = kind;
    // MinIO reports a bucket's quota with status 400.
    if (status === 507 || (status === 400 && /quota/i.test(message))) this.code = "ENOSPC";
    else if (status === 403 || status === 405 || kind === "retention") this.code = "EROFS";
  }
}

/** The store has accepted the request for a listing, but the body is cut off, or is something else. Such a request is retried. */
export class IncompleteListing extends Error {
  constructor(storeName: string) {
    super(`the response is no complete listing of ${storeName}`);
  }
}

/** A client of one bucket. Each request may arrive twice, also at the same time, and must then do no harm. */
export interface ObjectStore {
  put(key: string, body: Buffer, signal: AbortSignal): Promise<unknown>;
  /** True only if the store says that this request has created the object, and false only if it says that one exists. */
  create(key: string, body: Uint8Array, signal: AbortSignal): Promise<boolean>;
  /** Undefined if the object is missing. It rejects if the bucket is missing. */
  get(key: string, resume: Resume | undefined, signal: AbortSignal): Promise<Download | undefined>;
  list(prefix: string, token: string | undefined, signal: AbortSignal): Promise<Page>;
  delete(key: string, signal: AbortSignal): Promise<unknown>;
  /** Returns the id of a new upload. */
  beginUpload(key: string, signal: AbortSignal): Promise<string>;
  putPart(upload: Upload, part: Part, signal: AbortSignal): Promise<StoredPart>;
  /** `size` is that of the whole object. */
  completeUpload(upload: Upload, parts: readonly string[], size: number, signal: AbortSignal): Promise<unknown>;
  abortUpload(upload: Upload, signal: AbortSignal): Promise<unknown>;
  classify(error: Error): FailureKind;
  /** The HTTP status. Undefined if there was no response. */
  statusOf(error: Error): number | undefined;
  /** If the error means that the bucket is missing, its name for users, such as `the container "backups"`. */
  missingBucketIn?(error: Error): string | undefined;
  /** The secrets that the message of this error may have, because a server may quote the request. */
  secretsIn(error: Error): Promise<readonly (string | undefined)[]>;
}

type Request<T> = (store: ObjectStore, signal: AbortSignal) => Promise<T>;

/** Loads an optional peer dependency. Throws `BAD_CONFIG`, with the command that installs `packages`. */
export function loadPackage<T>(name: string, storeName: string, packages: string = name): T {
  try {
    // Bundlers must not follow this name, because most applications do not install the package.
    return requireFrom(import.meta.url)(name);
  } catch (cause) {
    const advice = `run \`npm install ${packages}\``;
    throw badConfig(`backups to ${storeName} need a package that cannot be loaded: ${advice}`, cause);
  }
}

/** `connect` makes a client that reads its credentials anew. It sends no request. */
export function objectStoreTarget(connect: () => ObjectStore, prefix: string, clock: Clock): BackupTarget {
  const sender = new Sender(connect, clock);
  return {
    put: (name, chunks, signal) => upload(sender, prefix + name, chunks, signal),
    create: (name, bytes, signal) => sender.send(signal, (store, own) => store.create(prefix + name, bytes, own)),
    async get(name, signal) {
      const get = (resume?: Resume) => sender.send(signal, (store, own) => store.get(prefix + name, resume, own));
      const first = await get();
      return first && download(clock, first, get, signal);
    },
    async list(below, signal, onProgress) {
      const names: string[] = [];
      let token: string | undefined;
      do {
        const asked = token;
        const page = await sender.send(signal, (store, own) => store.list(prefix + below, asked, own));
        for (const key of page.keys) names.push(key.slice(prefix.length));
        token = page.nextToken;
        if (token !== undefined && token === asked) throw new Error("the listing repeats a page");
        onProgress?.();
      } while (token !== undefined);
      return names;
    },
    async delete(name, signal) {
      await sender.send(signal, (store, own) => store.delete(prefix + name, own));
    },
  };
}

/** Gets a response to each request, or an error without credentials. */
class Sender {
  readonly #connect: () => ObjectStore;
  readonly #clock: Clock;
  #store: ObjectStore;
  #msPerByte = MS_PER_BYTE;

  constructor(connect: () => ObjectStore, clock: Clock) {
    this.#connect = connect;
    this.#clock = clock;
    this.#store = connect();
  }

  async send<T>(signal: AbortSignal, request: Request<T>, bodyBytes = 0): Promise<T> {
    for (let retries = 0; ; retries++) {
      try {
        return await this.#attempt(signal, request, bodyBytes);
      } catch (error) {
        const kind = error instanceof RequestFailure ? error.kind : "permanent";
        if (retries === RETRIES_MAX || (kind !== "transient" && kind !== "rate limit")) throw error;
        await this.#backOff(
          kind === "transient" ? exponentialBackoff(BACKOFF_MS, retries) : RATE_LIMIT_BACKOFF_MS,
          signal,
        );
      }
    }
  }

  #backOff(leastMs: number, signal: AbortSignal): Promise<void> {
    let timer: Timer;
    const over = new Promise<void>((resolve) => {
      // With jitter, so that replicas that write the same name take turns.
      timer = this.#clock.after(leastMs * (1 + Math.random() / 2), resolve);
    });
    return unlessAborted(over, signal, () => signal.reason).finally(() => timer.cancel());
  }

  async #attempt<T>(signal: AbortSignal, request: Request<T>, bodyBytes: number): Promise<T> {
    signal.throwIfAborted();
    const store = this.#store;
    const begun = this.#clock.now();
    const waitMs = SILENCE_MS + bodyBytes * this.#msPerByte;
    const waitsMs = Array.from({ length: COPIES_MAX }, (_, copy) => exponentialBackoff(waitMs, copy));
    try {
      return await hedged(this.#clock, waitsMs, signal, (own) => this.#authenticated(request, own));
    } finally {
      const elapsedMs = this.#clock.now() - begun;
      // Copies would make a slow link slower still.
      if (bodyBytes >= LARGE_BYTES) this.#msPerByte = Math.max(MS_PER_BYTE, (2 * elapsedMs) / bodyBytes);
      // The requests of a client share one fetch of a token, which has no timeout. If it hangs, all later ones would too.
      if (signal.aborted && elapsedMs > waitMs) this.#renew(store);
    }
  }

  /** Requests that fail together share one new client. */
  #renew(failed: ObjectStore): void {
    if (this.#store === failed) this.#store = this.#connect();
  }

  /** A client keeps its credentials. So after a rejection, a new client reads them again. */
  async #authenticated<T>(request: Request<T>, signal: AbortSignal): Promise<T> {
    const first = this.#store;
    try {
      return await request(first, signal);
    } catch (error) {
      if (first.classify(error as Error) !== "credentials") return withoutCredentials(first, error as Error);
    }
    signal.throwIfAborted();
    this.#renew(first);
    const second = this.#store;
    return request(second, signal).catch((error) => withoutCredentials(second, error));
  }
}

async function withoutCredentials(store: ObjectStore, error: NodeJS.ErrnoException): Promise<never> {
  if (StoreError.is(error)) throw error;
  let message = `${error.code ?? error.name}: ${messageOf(error)}`;
  for (const secret of await store.secretsIn(error)) {
    if (secret) message = message.replaceAll(secret, "***");
  }
  // Azure appends an id and a time, which would make each status of one outage look new.
  message = message.replace(/\nRequestId:.*/s, "").slice(0, MESSAGE_LENGTH_MAX);
  const kind = error instanceof IncompleteListing ? "transient" : store.classify(error);
  if (kind === "retention") {
    message = `a retention policy or a hold forbids to overwrite or delete objects, and backups need both (${message})`;
  }
  const bucket = store.missingBucketIn?.(error);
  if (bucket !== undefined) message = `${bucket} was not found: create it, or correct the URL (${message})`;
  throw new RequestFailure(kind, message, store.statusOf(error));
}

async function upload(
  sender: Sender,
  key: string,
  chunks: AsyncIterable<Uint8Array>,
  signal: AbortSignal,
): Promise<void> {
  const buffer = Buffer.allocUnsafe(PART_BYTES);
  const parts: string[] = [];
  let id: string | undefined;
  let length = 0;
  const sendPart = async (isLast: boolean): Promise<void> => {
    id ??= await sender.send(signal, (store, own) => store.beginUpload(key, own));
    const part = { index: parts.length, offset: parts.length * PART_BYTES, body: buffer.subarray(0, length), isLast };
    parts.push(await storePart(sender, { key, id }, part, signal));
    length = 0;
  };
  try {
    for await (const chunk of chunks) {
      for (let from = 0; from < chunk.length;) {
        if (length === PART_BYTES) await sendPart(false);
        const piece = chunk.subarray(from, from + PART_BYTES - length);
        buffer.set(piece, length);
        length += piece.length;
        from += piece.length;
      }
    }
    if (id === undefined) {
      const body = buffer.subarray(0, length);
      await sender.send(signal, (store, own) => store.put(key, body, own), length);
      return;
    }
    const size = parts.length * PART_BYTES + length;
    await sendPart(true);
    await sender.send(signal, (store, own) => store.completeUpload({ key, id: id! }, parts, size, own));
  } catch (error) {
    // The store charges for the parts until then.
    const abort: Request<unknown> = (store, own) => store.abortUpload({ key, id: id! }, own);
    if (id !== undefined) await sender.send(AbortSignal.timeout(2_000), abort).catch(() => {});
    throw error;
  }
}

/**
 * Returns the part's tag. Of several copies, the store keeps the last, which may not be the one that has responded. If their tags
 * differ, the part is therefore sent once more. To ask the store for its tags would need another permission.
 */
async function storePart(sender: Sender, upload: Upload, part: Part, signal: AbortSignal): Promise<string> {
  for (let repeats = 0; ; repeats++) {
    let copies = 0;
    const put: Request<StoredPart> = (store, own) => {
      copies += 1;
      return store.putPart(upload, part, own);
    };
    const { tag, isTagUnique = false } = await sender.send(signal, put, part.body.length);
    if (copies === 1 || !isTagUnique || repeats === RETRIES_MAX) return tag;
  }
}

/** A response can go silent or break in its body too. A new request then gets the rest. */
async function* download(
  clock: Clock,
  first: Download,
  get: (resume: Resume) => Promise<Download | undefined>,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array> {
  const silence = new Error("the download has stalled");
  let { body } = first;
  const watch = (): Timer => pauseAwareTimeout(clock, SILENCE_MS, () => body.destroy(silence));
  for (let offset = 0, breaks = 0; ;) {
    let timer = watch();
    try {
      for await (const chunk of body) {
        timer.cancel();
        offset += chunk.length;
        breaks = 0;
        yield chunk;
        timer = watch();
      }
      // After an abort, a library may end the body early without an error.
      signal.throwIfAborted();
      return;
    } catch (error) {
      signal.throwIfAborted();
      // Without progress, a connection that always breaks would make this a busy loop.
      if (error !== silence && ++breaks > RETRIES_MAX) throw new Error(`the download has broken: ${messageOf(error)}`);
    } finally {
      timer.cancel();
    }
    const rest = await get({ offset, version: first.version });
    if (rest === undefined) throw new Error("the object was deleted during its download");
    body = rest.body;
    if (offset > 0 && !rest.isRange) {
      body.destroy();
      throw silence;
    }
  }
}
