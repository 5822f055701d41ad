/**
 * A backup target in Azure Blob Storage. Its SDK is an optional peer dependency
 * (docs/internals/design/backups.md#object-stores).
 * Without the SDK, we would have to sign requests and parse XML. Its `uploadStream` is not used, because it holds 48 MiB.
 */
import { randomUUID } from "node:crypto";
import type { Agent } from "node:https";
import type { Readable } from "node:stream";
import type * as Identity from "@azure/identity";
import type * as Sdk from "@azure/storage-blob";
import { badConfig, messageOf } from "../../../base/errors.ts";
import type { BackupTarget } from "../../backup-target.ts";
import type { Clock } from "../../clock.ts";
import {
  failureKindOf,
  IncompleteListing,
  type Location,
  loadPackage,
  type ObjectStore,
  objectStoreTarget,
} from "./object-store.ts";
import { agentOfHttpsProxy } from "./proxy.ts";

/** The SDK parses a page without a pause. Azure's default is 5,000. */
const PAGE_BLOBS = 1_000;
/** A token is renewed this long before it expires. */
const RENEWAL_MS = 120_000;

export interface AzureLocation extends Location {
  readonly account: string;
}

const load = <T>(name: string): T => loadPackage<T>(name, "Azure", "@azure/storage-blob @azure/identity");

/** Sends no request yet. Throws `BAD_CONFIG` if a package is not installed. */
export function azureTarget({ bucket, prefix, endpoint, account }: AzureLocation, clock: Clock): BackupTarget {
  const { ContainerClient, newPipeline, StorageSharedKeyCredential } = load<typeof Sdk>("@azure/storage-blob");
  const url = `${endpoint ?? `https://${account}.blob.core.windows.net`}/${bucket}`;
  const { AZURE_STORAGE_KEY: key, AZURE_STORAGE_SAS_TOKEN: sas } = process.env;
  const tunnel = /^https:/i.test(url) ? agentOfHttpsProxy(clock) : undefined;
  const open = (address: string, credential?: Parameters<typeof newPipeline>[0]): Sdk.ContainerClient => {
    // The SDK's retries would wait for up to 16 seconds.
    const pipeline = newPipeline(credential, { retryOptions: { maxTries: 1 } });
    if (tunnel !== undefined) pipeline.factories.push(replacingProxyAgent(tunnel));
    return new ContainerClient(address, pipeline);
  };
  const container = (): Sdk.ContainerClient => {
    if (key) return open(url, new StorageSharedKeyCredential(account, key));
    if (sas) return open(`${url}?${sas.trim().replace(/^\?/, "")}`);
    const credential = renewedOnDemand(defaultCredential(), clock);
    if (/^http:/i.test(url)) {
      throw badConfig(
        "an http: endpoint needs AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN, because Azure's other credentials need https:",
      );
    }
    return open(url, credential);
  };
  return objectStoreTarget(() => azureStore(container(), bucket, prefix), prefix, clock);
}

/** The SDK decides by itself whether a request takes the proxy, and then gives it an agent whose tunnels have no timeout. */
function replacingProxyAgent(agent: Agent): Sdk.RequestPolicyFactory {
  return {
    create: (next) => ({
      sendRequest(request) {
        if (request.agent !== undefined) request.agent = agent;
        return next.sendRequest(request);
      },
    }),
  };
}

function defaultCredential(): Identity.TokenCredential {
  const { DefaultAzureCredential } = load<typeof Identity>("@azure/identity");
  try {
    return new DefaultAzureCredential();
  } catch (error) {
    throw badConfig(`the settings of Azure's credentials are wrong: ${messageOf(error)}`);
  }
}

/**
 * The SDK renews a token in the background. That can keep a process alive, or end it with an unhandled rejection. So this
 * credential caches the token, and tells the SDK that it has expired: each request then awaits its token.
 */
function renewedOnDemand(credential: Identity.TokenCredential, clock: Clock): Identity.TokenCredential {
  let cached: Identity.AccessToken | null = null;
  return {
    async getToken(scopes, options) {
      const isChallenged = options?.tenantId !== undefined || options?.claims !== undefined;
      if (cached === null || isChallenged || cached.expiresOnTimestamp - clock.wallNow() < RENEWAL_MS) {
        cached = await credential.getToken(scopes, options).catch(withoutPaths);
      }
      return cached && { token: cached.token, expiresOnTimestamp: 0 };
    },
  };
}

/** Users put a key or a token itself into the variable for its path. So the error names the variable, and not its value. */
function withoutPaths(error: Error): never {
  for (const name of ["AZURE_CLIENT_CERTIFICATE_PATH", "AZURE_FEDERATED_TOKEN_FILE"]) {
    const value = process.env[name];
    if (!value) continue;
    // Some errors of the library quote their cause as JSON.
    for (const quoted of [value, JSON.stringify(value).slice(1, -1)]) {
      error.message = error.message.replaceAll(quoted, `<the path in ${name}>`);
    }
  }
  throw error;
}

/** Azure's own code, such as "BlobNotFound". */
function codeOf(error: unknown): string | undefined {
  const { response, code } = error as Sdk.RestError;
  return response?.headers.get("x-ms-error-code") ?? code;
}

/** A missing container has status 404 too, and must not look like an empty one. */
function ignoreMissingBlob(error: unknown): undefined {
  if (codeOf(error) !== "BlobNotFound") throw error;
}

function azureStore(container: Sdk.ContainerClient, containerName: string, prefix: string): ObjectStore {
  const blob = (key: string): Sdk.BlockBlobClient => container.getBlockBlobClient(key);
  return {
    put: (key, body, abortSignal) => blob(key).upload(body, body.length, { abortSignal }),

    async create(key, body, abortSignal) {
      try {
        await blob(key).upload(body, body.length, { abortSignal, conditions: { ifNoneMatch: "*" } });
        return true;
      } catch (error) {
        // Other errors with status 409 or 412 do not say that the blob exists.
        if (codeOf(error) !== "BlobAlreadyExists" && codeOf(error) !== "ConditionNotMet") throw error;
        return false;
      }
    },

    async get(key, resume, abortSignal) {
      const conditions = resume?.version === undefined ? {} : { ifMatch: resume.version };
      // The caller resumes a broken download, because the SDK does not (findings/azure-download-does-not-resume.sh).
      const options = { abortSignal, conditions, maxRetryRequests: 0 };
      const found = await blob(key).download(resume?.offset, undefined, options).catch(ignoreMissingBlob);
      if (found === undefined) return undefined;
      // The reader gets this error too, but may begin later.
      const body = (found.readableStreamBody as Readable).on("error", () => {});
      return { body, version: found.etag, isRange: found.contentRange !== undefined };
    },

    async list(prefix, continuationToken, abortSignal) {
      const settings = { maxPageSize: PAGE_BLOBS, ...(continuationToken !== undefined && { continuationToken }) };
      const pages = container.listBlobsFlat({ prefix, abortSignal }).byPage(settings);
      const page: Sdk.ContainerListBlobFlatSegmentResponse = (await pages.next()).value;
      // The SDK accepts some bodies that are cut off. A listing ends with this token, which is empty on the last page.
      if (page.continuationToken === undefined) throw new IncompleteListing("Azure Blob Storage");
      return { keys: page.segment.blobItems.map(({ name }) => name), nextToken: page.continuationToken || undefined };
    },

    async delete(key, abortSignal) {
      try {
        await blob(key).delete({ abortSignal });
      } catch (error) {
        // Azure deletes a blob only together with its snapshots, which are somebody else's. So the blob stays. That only
        // costs space, except for a request of `recover`: its sender must know that it is not withdrawn.
        if (codeOf(error) !== "SnapshotsPresent" || key.startsWith(`${prefix}recoveries/`)) ignoreMissingBlob(error);
      }
    },

    // Azure has no sessions. Each upload names its own blocks, so that two uploads of one blob never mix.
    beginUpload: async () => randomUUID(),

    async putPart({ key, id }, { index, body }, abortSignal) {
      // All ids of a blob must have the same length. It has at most 50,000 blocks.
      const blockId = btoa(`${id}-${String(index).padStart(5, "0")}`);
      await blob(key).stageBlock(blockId, body, body.length, { abortSignal });
      return { tag: blockId };
    },

    completeUpload: ({ key }, blockIds, _size, abortSignal) =>
      blob(key).commitBlockList([...blockIds], { abortSignal }),

    // No request removes uncommitted blocks. Nobody sees them, and they expire after a week.
    abortUpload: async () => {},

    classify(error: Sdk.RestError) {
      if (codeOf(error)?.startsWith("BlobImmutableDueTo")) return "retention";
      if (/Authentication|CredentialUnavailable/.test(error.name)) return "credentials";
      // A body is cut off. Depending on its release, the SDK throws `PARSE_ERROR`, or the bare error of its XML parser.
      const { code = "PARSE_ERROR", statusCode = 200 } = error;
      if (code === "PARSE_ERROR" && statusCode === 200) return "transient";
      return failureKindOf(error, error.statusCode);
    },

    statusOf: ({ statusCode }: Sdk.RestError) => statusCode,

    missingBucketIn: (error) =>
      codeOf(error) === "ContainerNotFound" ? `the container "${containerName}"` : undefined,

    async secretsIn({ request }: Sdk.RestError) {
      const signature = new URL(container.url).searchParams.get("sig") ?? "";
      const asSent = /[?&]sig=([^&]+)/.exec(container.url)?.[1];
      // "Bearer TOKEN", or "SharedKey ACCOUNT:SIGNATURE".
      return [signature, asSent, request?.headers.get("authorization")?.split(/[ :]/).at(-1)];
    },
  };
}
