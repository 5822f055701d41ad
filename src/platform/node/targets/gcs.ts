/** A backup target in Google Cloud Storage, through its JSON API (docs/internals/design/backups.md#object-stores). */
import { text } from "node:stream/consumers";
import type { BackupTarget } from "../../backup-target.ts";
import type { Clock } from "../../clock.ts";
import { type Call, type Fields, type GoogleClient, type GoogleError, googleClient } from "./google-client.ts";
import {
  failureKindOf,
  IncompleteListing,
  type Location,
  type ObjectStore,
  objectStoreTarget,
} from "./object-store.ts";
import { proxyAgent } from "./proxy.ts";

/** Each request of a resumable upload, except the last, must have a multiple of this size. */
const CHUNK_BYTES = 256 << 10;

/** Sends no request yet. Throws `BAD_CONFIG` if google-auth-library is not installed. */
export function gcsTarget({ bucket, prefix, endpoint }: Location, clock: Clock): BackupTarget {
  const agent = proxyAgent(clock);
  const connect = (): ObjectStore =>
    gcsStore(googleClient(endpoint ?? "https://storage.googleapis.com", agent), bucket);
  return objectStoreTarget(connect, prefix, clock);
}

interface Listing {
  readonly kind?: string;
  readonly items?: readonly { readonly name: string }[];
  readonly nextPageToken?: string;
}

/** Undefined if the body is no JSON, as when it is cut off. */
function listingIn(body: string): Listing | undefined {
  try {
    return JSON.parse(body);
  } catch {
    return undefined;
  }
}

function gcsStore(send: GoogleClient, bucket: string): ObjectStore {
  const objects = `/storage/v1/b/${bucket}/o`;
  const object = (key: string): string => `${objects}/${encodeURIComponent(key)}`;
  const upload = (method: string, query: Fields): Call => ({ method, path: `/upload${objects}`, query });
  const session = (method: string, id: string): Call => upload(method, { uploadType: "resumable", upload_id: id });

  const put = async (query: Fields, body: Uint8Array, signal: AbortSignal): Promise<string> => {
    const headers = { "content-type": "application/octet-stream" };
    return text(await send({ ...upload("POST", { uploadType: "media", ...query }), headers, body }, signal));
  };

  const list = async (query: Fields, signal: AbortSignal) => {
    const call = { method: "GET", path: objects, query: { ...query, fields: "kind,items(name),nextPageToken" } };
    const { kind, items = [], nextPageToken } = listingIn(await text(await send(call, signal))) ?? {};
    if (kind !== "storage#objects") throw new IncompleteListing("Google Cloud Storage");
    return { keys: items.map(({ name }) => name), nextToken: nextPageToken || undefined };
  };

  /** Undefined if the object is missing. A missing bucket has status 404 too, and then a listing throws. */
  const unlessMissing = (call: Call, key: string, signal: AbortSignal, expected: number[]) =>
    send(call, signal, expected).catch(async (error: GoogleError) => {
      if (error.status !== 404) throw error;
      // Listings cost more than reads, and most polls are for a missing object.
      if (!error.message.startsWith("No such object")) await list({ prefix: key, maxResults: "1" }, signal);
      return undefined;
    });

  const exists = async (key: string, signal: AbortSignal): Promise<boolean> =>
    (await unlessMissing({ method: "GET", path: object(key) }, key, signal, [200]))?.resume() !== undefined;

  return {
    put: (name, body, signal) => put({ name }, body, signal),

    async create(name, body, signal) {
      try {
        await put({ name, ifGenerationMatch: "0" }, body, signal);
        return true;
      } catch (error) {
        const { status } = error as GoogleError;
        // Google uses 412 for a violated policy too. After 429, the retries of replicas that race for one name would keep it
        // at its rate limit. Reads have none.
        if ((status === 412 || status === 429) && (await exists(name, signal))) return false;
        throw error;
      }
    },

    async get(key, resume, signal) {
      const query = { alt: "media", ...(resume && { ifGenerationMatch: `${resume.version}` }) };
      const headers = resume === undefined ? {} : { range: `bytes=${resume.offset}-` };
      // Without `/download`, Google may respond with a redirect.
      const call = { method: "GET", path: `/download${object(key)}`, query, headers };
      const body = await unlessMissing(call, key, signal, [200, 206]);
      return body && { body, version: body.headers["x-goog-generation"] as string, isRange: body.statusCode === 206 };
    },

    list: (prefix, pageToken, signal) => list({ prefix, ...(pageToken !== undefined && { pageToken }) }, signal),

    async delete(key, signal) {
      (await unlessMissing({ method: "DELETE", path: object(key) }, key, signal, [200, 204]))?.resume();
    },

    async beginUpload(name, signal) {
      const { headers } = (await send(upload("POST", { uploadType: "resumable", name }), signal)).resume();
      // Only the id counts. The host in this URL may be unreachable, as behind a private endpoint.
      const id = /[?&]upload_id=([^&]+)/.exec(headers.location ?? "")?.[1];
      if (id === undefined) throw new Error("the response to a new upload names no session");
      return decodeURIComponent(id);
    },

    // A session ignores the bytes that it has already. So a retry or a copy can send the whole part again.
    async putPart({ id }, { offset, body, isLast }, signal) {
      const end = offset + body.length;
      for (let from = offset; ;) {
        const headers = { "content-range": `bytes ${from}-${end - 1}/${isLast ? end : "*"}` };
        const call = { ...session("PUT", id), headers, body: body.subarray(from - offset) };
        const response = (await send(call, signal, isLast ? [200, 201, 308] : [308])).resume();
        // Status 308 says what the session has, which may be less than it got.
        const kept = Number(/^bytes=0-(\d+)$/.exec(response.headers.range ?? "")?.[1] ?? -1) + 1;
        if (isLast ? response.statusCode !== 308 : kept >= end) return { tag: "" };
        const next = kept - (kept % CHUNK_BYTES);
        if (next <= from || next >= end) {
          // With this status, the part is retried after a backoff.
          throw Object.assign(new Error("the upload makes no progress"), { status: 503 });
        }
        from = next;
      }
    },

    // The last part has completed it.
    completeUpload: async () => {},

    abortUpload: async ({ id }, signal) => (await send(session("DELETE", id), signal, [499])).resume(),

    classify: (error: GoogleError) =>
      error.status === 403 && /retention policy|under active .* hold/.test(error.message)
        ? "retention"
        : failureKindOf(error, error.status),

    statusOf: ({ status }: GoogleError) => status,

    // A missing object is no error, but an expired session has status 404 too.
    missingBucketIn: ({ status, hasSession }: GoogleError) =>
      status === 404 && !hasSession ? `the bucket "${bucket}"` : undefined,

    secretsIn: async ({ secrets = [] }: GoogleError) => secrets,
  };
}
