/** A backup target in an S3 bucket. The AWS SDK is an optional peer dependency (docs/internals/decisions/0053). */
// Imported under another name, because some bundles declare `createRequire` themselves.
import { createRequire as requireFrom } from "node:module";
import type { Readable } from "node:stream";
import type * as Sdk from "@aws-sdk/client-s3";
import { unlessAborted } from "../../base/abort.ts";
import { badConfig, messageOf, StoreError } from "../../base/errors.ts";
import type { BackupTarget } from "../backup-target.ts";
import { type Clock, pauseAwareTimeout, type Timer } from "../clock.ts";

const PACKAGE = "@aws-sdk/client-s3";
/** The smallest part that S3 allows. R2 needs parts of equal size. One part is in memory at a time. */
const PART_BYTES = 5 << 20;
/** A request is sent again after this long without a response, plus the time for its body. A shutdown has only seconds. */
const SILENCE_MS = 1_000;
const COPIES_MAX = 3;
/** The time that a body gets, unless the last large one was slower. */
const MS_PER_BYTE = 0.001;
const LARGE_BYTES = 1 << 20;

export interface S3Location {
  readonly bucket: string;
  /** Empty, or ends with a slash. */
  readonly prefix: string;
  readonly endpoint: string | undefined;
  readonly region: string | undefined;
}

function loadSdk(): typeof Sdk {
  try {
    // Bundlers must not follow this name, because most applications do not install the package.
    return requireFrom(import.meta.url)(PACKAGE);
  } catch (cause) {
    throw badConfig(`backups to S3 need a package that cannot be loaded: run \`npm install ${PACKAGE}\``, cause);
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
  // The SDK ignores the signal while it fetches credentials.
  return unlessAborted(first, signal, () => signal.reason).finally(() => {
    timer?.cancel();
    for (const loser of open) loser.abort();
  });
}

const statusOf = (error: unknown): number | undefined => (error as Sdk.S3ServiceException).$metadata?.httpStatusCode;

/** An expired session token has status 400. */
const mayBeStaleCredentials = (error: unknown): boolean =>
  [400, 401, 403].includes(statusOf(error)!) || (error as Error).name === "CredentialsProviderError";

const rejectsCondition = (error: Error): boolean =>
  statusOf(error) === 501 || (statusOf(error) === 400 && /NotImplemented|If-None-Match/i.test(`${error}`));

/** The SDK's errors have the request and the response as fields, and a server may quote the request. */
async function withoutCredentials(s3: Sdk.S3, error: unknown): Promise<never> {
  if (StoreError.is(error)) throw error;
  const { name, code } = error as NodeJS.ErrnoException;
  let message = `${code ?? name}: ${messageOf(error)}`;
  const used = name === "CredentialsProviderError" ? undefined : await s3.config.credentials().catch(() => undefined);
  for (const secret of [used?.accessKeyId, used?.secretAccessKey, used?.sessionToken]) {
    if (secret) message = message.replaceAll(secret, "***");
  }
  throw new Error(message);
}

/** One request to the store. It must do no harm if it arrives twice. */
type Request<T> = (s3: Sdk.S3, options: { readonly abortSignal: AbortSignal }) => Promise<T>;

/** Sends no request yet. Throws `BAD_CONFIG` if the SDK is not installed. */
export async function s3Target(location: S3Location, clock: Clock): Promise<BackupTarget> {
  const { bucket: Bucket, prefix, endpoint } = location;
  const { S3 } = loadSdk();
  const config = {
    ...(endpoint === undefined ? {} : { endpoint }),
    forcePathStyle: (endpoint ?? process.env.AWS_ENDPOINT_URL_S3 ?? process.env.AWS_ENDPOINT_URL) !== undefined,
    followRegionRedirects: true,
    // Several other stores reject the SDK's default checksums. A backup has its own, and is read back.
    requestChecksumCalculation: "WHEN_REQUIRED",
    responseChecksumValidation: "WHEN_REQUIRED",
    // Otherwise the SDK reads a file with credentials only once in a process.
    ignoreCache: true,
  } as const;
  const region = location.region ?? (await new S3(config).config.region().catch(() => "us-east-1"));
  let client = new S3({ ...config, region });
  let msPerByte = MS_PER_BYTE;
  const at = (name: string) => ({ Bucket, Key: prefix + name });

  /** A client keeps its credentials. So after a rejection, a new client reads them again, and takes the connections over. */
  const authenticated = async <T>(request: Request<T>, abortSignal: AbortSignal): Promise<T> => {
    const first = client;
    try {
      return await request(first, { abortSignal });
    } catch (error) {
      if (!mayBeStaleCredentials(error)) return withoutCredentials(first, error);
    }
    if (client === first) client = new S3({ ...config, region, requestHandler: first.config.requestHandler });
    const second = client;
    return request(second, { abortSignal }).catch((error) => withoutCredentials(second, error));
  };

  const send = async <T>(signal: AbortSignal, request: Request<T>, bodyBytes = 0): Promise<T> => {
    const begun = clock.now();
    try {
      return await hedged(clock, SILENCE_MS + bodyBytes * msPerByte, signal, (own) => authenticated(request, own));
    } finally {
      // Copies would make a slow link slower still.
      if (bodyBytes >= LARGE_BYTES) msPerByte = Math.max(MS_PER_BYTE, (2 * (clock.now() - begun)) / bodyBytes);
    }
  };

  const put: BackupTarget["put"] = async (name, chunks, signal) => {
    const part = Buffer.allocUnsafe(PART_BYTES);
    const Parts: Sdk.CompletedPart[] = [];
    let UploadId: string | undefined;
    let length = 0;
    const sendPart = async (): Promise<void> => {
      UploadId ??= (await send(signal, (s3, options) => s3.createMultipartUpload(at(name), options))).UploadId;
      const input = { ...at(name), UploadId, PartNumber: Parts.length + 1, Body: part.subarray(0, length) };
      const { ETag } = await send(signal, (s3, options) => s3.uploadPart(input, options), length);
      Parts.push({ PartNumber: input.PartNumber, ETag });
      length = 0;
    };
    const complete = async (): Promise<void> => {
      const size = Parts.length * PART_BYTES + length;
      await sendPart();
      await send(signal, async (s3, options) => {
        try {
          await s3.completeMultipartUpload({ ...at(name), UploadId, MultipartUpload: { Parts } }, options);
        } catch (error) {
          // An earlier copy may have completed the upload, and lost its response.
          const found = statusOf(error) === 404 && (await s3.headObject(at(name), options).catch(() => undefined));
          if (!found || found.ContentLength !== size) throw error;
        }
      });
    };
    try {
      for await (const chunk of chunks) {
        for (let from = 0; from < chunk.length; ) {
          if (length === PART_BYTES) await sendPart();
          const piece = chunk.subarray(from, from + PART_BYTES - length);
          part.set(piece, length);
          length += piece.length;
          from += piece.length;
        }
      }
      if (UploadId !== undefined) return await complete();
      const input = { ...at(name), Body: part.subarray(0, length) };
      await send(signal, (s3, options) => s3.putObject(input, options), length);
    } catch (error) {
      // The store charges for the parts until then.
      const abort: Request<unknown> = (s3, options) => s3.abortMultipartUpload({ ...at(name), UploadId }, options);
      if (UploadId !== undefined) await send(AbortSignal.timeout(2_000), abort).catch(() => {});
      throw error;
    }
  };

  /** A response can go silent in its body too. A new request then gets the rest. */
  async function* download(name: string, first: Sdk.GetObjectOutput, signal: AbortSignal): AsyncGenerator<Uint8Array> {
    const silence = new Error("the download has stalled");
    let body = first.Body as Readable;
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
      const input = { ...at(name), Range: `bytes=${offset}-`, IfMatch: first.ETag };
      const rest = await send(signal, (s3, options) => s3.getObject(input, options));
      body = rest.Body as Readable;
      if (offset > 0 && rest.ContentRange === undefined) {
        body.destroy();
        throw silence;
      }
    }
  }

  return {
    put,
    async list(below, signal, onProgress) {
      const names: string[] = [];
      let ContinuationToken: string | undefined;
      do {
        const input = { Bucket, Prefix: prefix + below, ContinuationToken };
        const page = await send(signal, (s3, options) => s3.listObjectsV2(input, options));
        for (const { Key } of page.Contents ?? []) names.push(Key!.slice(prefix.length));
        ContinuationToken = page.IsTruncated === true ? page.NextContinuationToken : undefined;
        if (ContinuationToken !== undefined && ContinuationToken === input.ContinuationToken) {
          throw new Error("the listing repeats a page");
        }
        onProgress?.();
      } while (ContinuationToken !== undefined);
      return names;
    },
    create: (name, Body, signal) =>
      send(signal, async (s3, options) => {
        try {
          await s3.putObject({ ...at(name), Body, IfNoneMatch: "*" }, options);
          return true;
        } catch (error) {
          if (statusOf(error) === 412) return false;
          // Status 409 means that a concurrent call may or may not have created the object. So it is an error.
          if (!rejectsCondition(error as Error)) throw error;
          throw badConfig("the backup target has no create-if-absent: it rejects a put with the header If-None-Match");
        }
      }),
    async get(name, signal) {
      const found = await send(signal, (s3, options) =>
        s3.getObject(at(name), options).catch((error) => {
          // A missing bucket has status 404 too, and must not look like an empty one.
          if (error.name !== "NoSuchKey") throw error;
        }),
      );
      return found === undefined ? undefined : download(name, found, signal);
    },
    async delete(name, signal) {
      await send(signal, (s3, options) => s3.deleteObject(at(name), options));
    },
  };
}
