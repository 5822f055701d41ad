/** A backup target in an S3 bucket. The AWS SDK is an optional peer dependency (docs/internals/decisions/0053). */
// Imported under another name, because some bundles declare `createRequire` themselves.
import { createRequire as requireFrom } from "node:module";
import type * as Sdk from "@aws-sdk/client-s3";
import { badConfig, messageOf, StoreError } from "../../base/errors.ts";
import type { BackupTarget } from "../backup-target.ts";

const PACKAGE = "@aws-sdk/client-s3";
/** The smallest part that S3 allows. R2 needs parts of equal size. One part is in memory at a time. */
const PART_BYTES = 5 << 20;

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

/** Sends no request yet. Throws `BAD_CONFIG` if the SDK is not installed. */
export async function s3Target({ bucket: Bucket, prefix, endpoint, region }: S3Location): Promise<BackupTarget> {
  const { S3 } = loadSdk();
  const config: Sdk.S3ClientConfig = {
    ...(endpoint === undefined ? {} : { endpoint }),
    forcePathStyle: (endpoint ?? process.env.AWS_ENDPOINT_URL_S3 ?? process.env.AWS_ENDPOINT_URL) !== undefined,
    followRegionRedirects: true,
    // Several other stores reject the SDK's default checksums. A backup has its own, and is read back.
    requestChecksumCalculation: "WHEN_REQUIRED",
    responseChecksumValidation: "WHEN_REQUIRED",
  };
  const s3 = new S3({ ...config, region: region ?? (await new S3(config).config.region().catch(() => "us-east-1")) });
  const at = (name: string) => ({ Bucket, Key: prefix + name });

  /** The SDK's errors have the request and the response as fields, and a server may quote the request. */
  const withoutCredentials = async (error: unknown): Promise<never> => {
    if (StoreError.is(error)) throw error;
    const { name, code } = error as NodeJS.ErrnoException;
    let message = `${code ?? name}: ${messageOf(error)}`;
    const used = name === "CredentialsProviderError" ? undefined : await s3.config.credentials().catch(() => undefined);
    for (const secret of [used?.accessKeyId, used?.secretAccessKey, used?.sessionToken]) {
      if (secret) message = message.replaceAll(secret, "***");
    }
    throw new Error(message);
  };

  const put: BackupTarget["put"] = async (name, chunks, abortSignal) => {
    const part = Buffer.allocUnsafe(PART_BYTES);
    const Parts: Sdk.CompletedPart[] = [];
    let UploadId: string | undefined;
    let length = 0;
    const sendPart = async (): Promise<void> => {
      UploadId ??= (await s3.createMultipartUpload(at(name), { abortSignal })).UploadId;
      const PartNumber = Parts.length + 1;
      const Body = part.subarray(0, length);
      const { ETag } = await s3.uploadPart({ ...at(name), UploadId, PartNumber, Body }, { abortSignal });
      Parts.push({ PartNumber, ETag });
      length = 0;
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
      if (UploadId === undefined) await s3.putObject({ ...at(name), Body: part.subarray(0, length) }, { abortSignal });
      else {
        await sendPart();
        await s3.completeMultipartUpload({ ...at(name), UploadId, MultipartUpload: { Parts } }, { abortSignal });
      }
    } catch (error) {
      // The store charges for the parts until then.
      const limit = { abortSignal: AbortSignal.timeout(2_000) };
      if (UploadId !== undefined) await s3.abortMultipartUpload({ ...at(name), UploadId }, limit).catch(() => {});
      throw error;
    }
  };

  const list: BackupTarget["list"] = async (below, abortSignal) => {
    const names: string[] = [];
    let ContinuationToken: string | undefined;
    do {
      const page = await s3.listObjectsV2({ Bucket, Prefix: prefix + below, ContinuationToken }, { abortSignal });
      for (const { Key } of page.Contents ?? []) names.push(Key!.slice(prefix.length));
      ContinuationToken = page.IsTruncated === true ? page.NextContinuationToken : undefined;
    } while (ContinuationToken !== undefined);
    return names;
  };

  return {
    put: (...args) => put(...args).catch(withoutCredentials),
    list: (...args) => list(...args).catch(withoutCredentials),
    // Status 409 means that a concurrent call may or may not have created the object. So it is an error.
    create: (name, Body, abortSignal) =>
      s3.putObject({ ...at(name), Body, IfNoneMatch: "*" }, { abortSignal }).then(
        () => {},
        (error) => (error.$metadata?.httpStatusCode === 412 ? undefined : withoutCredentials(error)),
      ),
    // A missing bucket has status 404 too, and must not look like an empty one.
    get: (name, abortSignal) =>
      s3.getObject(at(name), { abortSignal }).then(
        ({ Body }) => Body as AsyncIterable<Uint8Array>,
        (error) => (error.name === "NoSuchKey" ? undefined : withoutCredentials(error)),
      ),
    delete: (name, abortSignal) => s3.deleteObject(at(name), { abortSignal }).then(() => {}, withoutCredentials),
  };
}
