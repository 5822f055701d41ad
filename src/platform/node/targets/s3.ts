/**
 * A backup target in an S3 bucket. The AWS SDK is an optional peer dependency
 * (docs/internals/design/backups.md#object-stores).
 */
import { createHash, getFips } from "node:crypto";
import type { Readable } from "node:stream";
import type * as Sdk from "@aws-sdk/client-s3";
import { badConfig } from "../../../base/errors.ts";
import type { BackupTarget } from "../../backup-target.ts";
import type { Clock } from "../../clock.ts";
import { IncompleteListing, type Location, loadPackage, type ObjectStore, objectStoreTarget } from "./object-store.ts";
import { proxyAgent } from "./proxy.ts";

export interface S3Location extends Location {
  readonly region: string | undefined;
}

/** Sends no request yet. Throws `BAD_CONFIG` if the SDK is not installed. */
export async function s3Target(location: S3Location, clock: Clock): Promise<BackupTarget> {
  const { bucket, prefix, endpoint } = location;
  const { S3 } = loadPackage<typeof Sdk>("@aws-sdk/client-s3", "S3");
  const httpsAgent = proxyAgent(clock);
  const config = {
    ...(httpsAgent && { requestHandler: { httpsAgent } }),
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
  let client: Sdk.S3 | undefined;
  const connect = (): ObjectStore => {
    // A new client takes the connections over.
    client = new S3({ ...config, region, ...(client && { requestHandler: client.config.requestHandler }) });
    return s3Store(client, bucket);
  };
  return objectStoreTarget(connect, prefix, clock);
}

const statusOf = (error: unknown): number | undefined => (error as Sdk.S3ServiceException).$metadata?.httpStatusCode;

const lacksCredentials = (error: Error): boolean => error.name === "CredentialsProviderError";

const rejectsCondition = (error: Error): boolean =>
  statusOf(error) === 501 || (statusOf(error) === 400 && /NotImplemented|If-None-Match/i.test(`${error}`));

function s3Store(s3: Sdk.S3, Bucket: string): ObjectStore {
  // With Object Lock, a bucket takes no upload without a checksum. A directory bucket rejects MD5, and so does FIPS mode.
  const usesMd5 = !/--xa?-s3$/.test(Bucket) && getFips() === 0;
  const content = (Body: Uint8Array) => ({
    Body,
    ContentMD5: usesMd5 ? createHash("md5").update(Body).digest("base64") : undefined,
  });
  return {
    put: (Key, body, abortSignal) => s3.putObject({ Bucket, Key, ...content(body) }, { abortSignal }),

    async create(Key, body, abortSignal) {
      try {
        await s3.putObject({ Bucket, Key, ...content(body), IfNoneMatch: "*" }, { abortSignal });
        return true;
      } catch (error) {
        if (statusOf(error) === 412) return false;
        // Status 409 means that a concurrent call may or may not have created the object. So it is an error, and is retried.
        if (!rejectsCondition(error as Error)) throw error;
        throw badConfig("the backup target has no create-if-absent: it rejects a put with the header If-None-Match");
      }
    },

    async get(Key, resume, abortSignal) {
      const rest = resume && { Range: `bytes=${resume.offset}-`, IfMatch: resume.version };
      try {
        const { Body, ETag, ContentRange } = await s3.getObject({ Bucket, Key, ...rest }, { abortSignal });
        return { body: Body as Readable, version: ETag, isRange: ContentRange !== undefined };
      } catch (error) {
        // A missing bucket has status 404 too, and must not look like an empty one.
        if ((error as Error).name !== "NoSuchKey") throw error;
        return undefined;
      }
    },

    async list(Prefix, ContinuationToken, abortSignal) {
      const page = await s3.listObjectsV2({ Bucket, Prefix, ContinuationToken }, { abortSignal }).catch((error) => {
        // With this status, the SDK could not parse the body.
        throw statusOf(error) === 200 ? new IncompleteListing("S3") : error;
      });
      // The SDK accepts any body, such as the page of a proxy. Some stores omit one of these fields.
      if ((page.Name ?? page.IsTruncated ?? page.Contents) === undefined) throw new IncompleteListing("S3");
      const keys = (page.Contents ?? []).map(({ Key }) => Key!);
      return { keys, nextToken: page.IsTruncated === true ? page.NextContinuationToken : undefined };
    },

    delete: (Key, abortSignal) => s3.deleteObject({ Bucket, Key }, { abortSignal }),

    async beginUpload(Key, abortSignal) {
      return (await s3.createMultipartUpload({ Bucket, Key }, { abortSignal })).UploadId!;
    },

    async putPart({ key: Key, id: UploadId }, { index, body }, abortSignal) {
      const part = { Bucket, Key, UploadId, PartNumber: index + 1, ...content(body) };
      const tag = (await s3.uploadPart(part, { abortSignal })).ETag!;
      // With SSE-KMS, and in a directory bucket, the tag is no digest of the bytes.
      return { tag, isTagUnique: tag !== `"${Buffer.from(part.ContentMD5 ?? "", "base64").toString("hex")}"` };
    },

    async completeUpload({ key: Key, id: UploadId }, parts, size, abortSignal) {
      const Parts = parts.map((ETag, index) => ({ PartNumber: index + 1, ETag }));
      try {
        await s3.completeMultipartUpload({ Bucket, Key, UploadId, MultipartUpload: { Parts } }, { abortSignal });
      } catch (error) {
        if (statusOf(error) !== 404) throw error;
        // An earlier copy may have completed the upload, and lost its response.
        const found = await s3.headObject({ Bucket, Key }, { abortSignal }).catch(() => undefined);
        if (found?.ContentLength !== size) throw error;
      }
    },

    abortUpload: ({ key: Key, id: UploadId }, abortSignal) =>
      s3.abortMultipartUpload({ Bucket, Key, UploadId }, { abortSignal }),

    classify(error) {
      // The SDK has already retried what is transient, except a conflict with another request for the same name.
      if (statusOf(error) === 409) return "transient";
      // An expired session token has status 400.
      return [400, 401, 403].includes(statusOf(error)!) || lacksCredentials(error) ? "credentials" : "permanent";
    },

    statusOf,

    async secretsIn(error) {
      const used = lacksCredentials(error) ? undefined : await s3.config.credentials().catch(() => undefined);
      return [used?.accessKeyId, used?.secretAccessKey, used?.sessionToken];
    },
  };
}
