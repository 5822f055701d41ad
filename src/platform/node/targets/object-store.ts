/**
 * What a backup target does on any object store: it hedges requests, renews credentials, uploads in parts, resumes downloads,
 * follows pages, and keeps credentials out of errors. The files beside this one only send single requests.
 */
// Imported under another name, because some bundles declare `createRequire` themselves.
import { createRequire as requireFrom } from "node:module";
import type { Readable } from "node:stream";
import { unlessAborted } from "../../../base/abort.ts";
import { badConfig, messageOf, StoreError } from "../../../base/errors.ts";
import type { BackupTarget } from "../../backup-target.ts";
import { type Clock, pauseAwareTimeout, type Timer } from "../../clock.ts";

/** The smallest part that S3 allows. R2 needs parts of equal size. One part is in memory at a time. */
const PART_BYTES = 5 << 20;
/** A request is sent again after this long without a response, plus the time for its body. A shutdown has only seconds. */
const SILENCE_MS = 1_000;
const COPIES_MAX = 3;
/** The time that a body gets, unless the last large one was slower. */
const MS_PER_BYTE = 0.001;
const LARGE_BYTES = 1 << 20;

export interface Location {
  readonly bucket: string;
  /** Empty, or ends with a slash. */
  readonly prefix: string;
  readonly endpoint: string | undefined;
}

/** An upload in parts. */
export interface Upload {
  readonly key: string;
  readonly id: string;
}

export interface Part {
  /** Counts from 0. */
  readonly index: number;
  /** Where the part begins in the object. */
  readonly offset: number;
  /** Never empty. All parts but the last have the same size. */
  readonly body: Buffer;
  readonly isLast: boolean;
}

export interface Download {
  readonly body: Readable;
  /** Changes when the object is overwritten. */
  readonly version: string | undefined;
  /** Whether the response has a `Content-Range`. */
  readonly isRange: boolean;
}

/** Asks for an object from `offset` on. The request must fail if the object no longer has this version. */
export interface Resume extends Pick<Download, "version"> {
  readonly offset: number;
}

export interface Page {
  readonly keys: readonly string[];
  /** Undefined on the last page. */
  readonly nextToken: string | undefined;
}

/** What an error of a request calls for. */
export type FailureKind = "credentials" | "permanent";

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
  /** Returns what `completeUpload` needs to know of this part. */
  putPart(upload: Upload, part: Part, signal: AbortSignal): Promise<string>;
  /** `size` is that of the whole object. */
  completeUpload(upload: Upload, parts: readonly string[], size: number, signal: AbortSignal): Promise<unknown>;
  abortUpload(upload: Upload, signal: AbortSignal): Promise<unknown>;
  classify(error: Error): FailureKind;
  /** The secrets that the message of this error may have, because a server may quote the request. */
  secretsIn(error: Error): Promise<readonly (string | undefined)[]>;
}

type Request<T> = (store: ObjectStore, signal: AbortSignal) => Promise<T>;

/** Loads an optional peer dependency. Throws `BAD_CONFIG`. */
export function loadPackage<T>(name: string, storeName: string): T {
  try {
    // Bundlers must not follow this name, because most applications do not install the package.
    return requireFrom(import.meta.url)(name);
  } catch (cause) {
    throw badConfig(`backups to ${storeName} need a package that cannot be loaded: run \`npm install ${name}\``, cause);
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
      return first && download(clock, first, get);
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
    const begun = this.#clock.now();
    const waitMs = SILENCE_MS + bodyBytes * this.#msPerByte;
    try {
      return await hedged(this.#clock, waitMs, signal, (own) => this.#authenticated(request, own));
    } finally {
      const elapsedMs = this.#clock.now() - begun;
      // Copies would make a slow link slower still.
      if (bodyBytes >= LARGE_BYTES) this.#msPerByte = Math.max(MS_PER_BYTE, (2 * elapsedMs) / bodyBytes);
    }
  }

  /** A client keeps its credentials. So after a rejection, a new client reads them again. */
  async #authenticated<T>(request: Request<T>, signal: AbortSignal): Promise<T> {
    const first = this.#store;
    try {
      return await request(first, signal);
    } catch (error) {
      if (first.classify(error as Error) !== "credentials") return withoutCredentials(first, error as Error);
    }
    if (this.#store === first) this.#store = this.#connect();
    const second = this.#store;
    return request(second, signal).catch((error) => withoutCredentials(second, error));
  }
}

/**
 * Hedges a request: while it gets no response, sends copies, each after twice the wait. The original stays open, because
 * the store may only be slow. The error of a copy does not count, because the original may have caused it.
 */
function hedged<T>(
  clock: Clock,
  waitMs: number,
  signal: AbortSignal,
  send: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const open = new Set<AbortController>();
  let timer: Timer | undefined;
  const first = new Promise<T>((resolve, reject) => {
    const sendCopy = (copy: number): void => {
      const own = new AbortController();
      open.add(own);
      send(AbortSignal.any([signal, own.signal])).then(
        (response) => {
          // The winner may have a body that is still to be read.
          open.delete(own);
          resolve(response);
        },
        (error) => copy === 0 && reject(error),
      );
      if (copy < COPIES_MAX) timer = pauseAwareTimeout(clock, waitMs * 2 ** copy, () => sendCopy(copy + 1));
    };
    sendCopy(0);
  });
  // The libraries ignore the signal while they fetch credentials.
  return unlessAborted(first, signal, () => signal.reason).finally(() => {
    timer?.cancel();
    for (const loser of open) loser.abort();
  });
}

/** Throws only a message, because the errors of the libraries have the request and the response as fields. */
async function withoutCredentials(store: ObjectStore, error: NodeJS.ErrnoException): Promise<never> {
  if (StoreError.is(error)) throw error;
  let message = `${error.code ?? error.name}: ${messageOf(error)}`;
  for (const secret of await store.secretsIn(error)) {
    if (secret) message = message.replaceAll(secret, "***");
  }
  throw new Error(message);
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
    parts.push(await sender.send(signal, (store, own) => store.putPart({ key, id: id! }, part, own), length));
    length = 0;
  };
  try {
    for await (const chunk of chunks) {
      for (let from = 0; from < chunk.length; ) {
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

/** A response can go silent in its body too. A new request then gets the rest. */
async function* download(
  clock: Clock,
  first: Download,
  get: (resume: Resume) => Promise<Download | undefined>,
): AsyncGenerator<Uint8Array> {
  const silence = new Error("the download has stalled");
  let { body } = first;
  const watch = (): Timer => pauseAwareTimeout(clock, SILENCE_MS, () => body.destroy(silence));
  for (let offset = 0; ; ) {
    let timer = watch();
    try {
      for await (const chunk of body) {
        timer.cancel();
        offset += chunk.length;
        yield chunk;
        timer = watch();
      }
      return;
    } catch (error) {
      if (error !== silence) throw error;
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
