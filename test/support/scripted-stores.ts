/** Small servers with the documented protocols of S3, Google Cloud Storage and Azure. A test decides what happens to each request. */
import { writeFileSync } from "node:fs";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import { join } from "node:path";
import { Readable } from "node:stream";
import { buffer } from "node:stream/consumers";
import { onTestFinished, vi } from "vitest";
import type { BackupTarget } from "../../src/platform/backup-target.ts";
import type { Clock } from "../../src/platform/clock.ts";
import { azureTarget } from "../../src/platform/node/targets/azure.ts";
import { gcsTarget } from "../../src/platform/node/targets/gcs.ts";
import { s3Target } from "../../src/platform/node/targets/s3.ts";
import { VirtualClock } from "../../src/testing/virtual-clock.ts";
import { MetadataServer } from "./cloud-identity.ts";
import { temporaryDir } from "./directory.ts";
import { listen } from "./listen.ts";

export type Scheme = "s3" | "gs" | "az";
/** On Google, the last part is the request that completes an upload. */
type Kind = "create" | "put" | "begin" | "part" | "complete" | "cancel" | "get" | "head" | "list" | "delete";

interface Reply {
  readonly status: number;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: Buffer | string;
}

/** A store of one object, and one upload. */
interface State {
  object?: Buffer | undefined;
  parts?: Map<string, Buffer> | undefined;
  session?: { bytes: Buffer; isComplete: boolean } | undefined;
}

interface Received {
  readonly kind: Kind;
  readonly request: IncomingMessage;
  readonly query: URLSearchParams;
  readonly body: Buffer;
}

export interface Exchange extends Received {
  readonly response: ServerResponse;
  /** Carries the request out, and returns a function that sends the response. The store gets only `body`, if given. */
  apply(body?: Buffer): () => void;
  /** Sends an error in the store's format. */
  fail(status: number, code: string, message?: string): void;
  /** Sends a page of a listing. */
  page(keys: readonly string[], nextToken?: string): void;
}

interface Protocol {
  open(endpoint: string, clock: Clock): BackupTarget | Promise<BackupTarget>;
  kindOf(request: IncomingMessage, query: URLSearchParams): Kind;
  error(status: number, code: string, message?: string): Reply;
  page(keys: readonly string[], nextToken?: string): Reply;
  readonly stored: Reply;
  readonly deleted: Reply;
  readonly exists: readonly [status: number, code: string];
  readonly missing: readonly [status: number, code: string, message?: string];
  /** Carries out a request of an upload in parts. */
  upload(state: State, received: Received): Reply;
}

/** The version of each object, in the headers of all three stores. */
export const VERSION = { etag: '"1"', "x-goog-generation": "1" } as const;
const LOCATION = { bucket: "bucket", prefix: "" };

const plainKind = ({ method, headers }: IncomingMessage): Kind =>
  headers["if-none-match"] === "*" ? "create" : (method!.toLowerCase() as Kind);

const xmlError = (status: number, code: string, message = code): Reply => ({
  status,
  headers: { "content-type": "application/xml" },
  body: `<Error><Code>${code}</Code><Message>${message.replaceAll("&", "&amp;")}</Message></Error>`,
});

const S3: Protocol = {
  open: (endpoint, clock) => s3Target({ ...LOCATION, endpoint, region: "us-east-1" }, clock),
  kindOf(request, query) {
    if (query.has("list-type")) return "list";
    if (query.has("uploads")) return "begin";
    if (query.has("partNumber")) return "part";
    if (query.has("uploadId")) return request.method === "POST" ? "complete" : "cancel";
    return plainKind(request);
  },
  error: xmlError,
  page(keys, token) {
    const more = token && `<IsTruncated>true</IsTruncated><NextContinuationToken>${token}</NextContinuationToken>`;
    const contents = keys.map((key) => `<Contents><Key>${key}</Key></Contents>`).join("");
    return { status: 200, body: `<Result><Name>bucket</Name>${contents}${more ?? ""}</Result>` };
  },
  stored: { status: 200 },
  deleted: { status: 204 },
  exists: [412, "PreconditionFailed"],
  missing: [404, "NoSuchKey"],
  upload(state, { kind, query, body }) {
    if (kind === "begin") state.parts = new Map();
    else if (state.parts === undefined) return xmlError(404, "NoSuchUpload");
    else if (kind === "part") state.parts.set(query.get("partNumber")!, body);
    else {
      if (kind === "complete") state.object = Buffer.concat([...state.parts.values()]);
      state.parts = undefined;
    }
    return { status: 200, headers: VERSION, body: kind === "part" ? "" : "<Result><UploadId>1</UploadId></Result>" };
  },
};

const AZURE: Protocol = {
  open: (endpoint, clock) => azureTarget({ ...LOCATION, endpoint: `${endpoint}/account`, account: "account" }, clock),
  kindOf: (request, query) =>
    (({ list: "list", block: "part", blocklist: "complete" }) as const)[query.get("comp")!] ?? plainKind(request),
  error(status, code, message) {
    const reply = xmlError(status, code, message);
    return { ...reply, headers: { ...reply.headers, "x-ms-error-code": code } };
  },
  page(keys, token = "") {
    const blobs = keys.map((key) => `<Blob><Name>${key}</Name><Properties /></Blob>`).join("");
    const body = `<EnumerationResults ContainerName="bucket"><Blobs>${blobs}</Blobs><NextMarker>${token}</NextMarker></EnumerationResults>`;
    return { status: 200, headers: { "content-type": "application/xml" }, body };
  },
  stored: { status: 201 },
  deleted: { status: 202 },
  exists: [409, "BlobAlreadyExists"],
  missing: [404, "BlobNotFound"],
  upload(state, { kind, query, body }) {
    const blocks = (state.parts ??= new Map());
    if (kind === "part") blocks.set(query.get("blockid")!, body);
    else state.object = Buffer.concat([...`${body}`.matchAll(/<Latest>(.*?)</g)].map(([, id]) => blocks.get(id!)!));
    return { status: 201 };
  },
};

const GCS: Protocol = {
  open: (endpoint, clock) => gcsTarget({ ...LOCATION, endpoint }, clock),
  kindOf({ method, headers }, query) {
    if (query.has("upload_id") && method === "DELETE") return "cancel";
    if (query.has("upload_id")) return headers["content-range"]!.endsWith("*") ? "part" : "complete";
    if (query.get("uploadType") === "resumable") return "begin";
    if (method === "POST") return query.get("ifGenerationMatch") === "0" ? "create" : "put";
    return query.has("prefix") ? "list" : (method!.toLowerCase() as Kind);
  },
  error: (status, code, message = code) => ({ status, body: JSON.stringify({ error: { code: status, message } }) }),
  page: (keys, nextPageToken) => {
    const items = keys.length === 0 ? undefined : keys.map((name) => ({ name }));
    return { status: 200, body: JSON.stringify({ kind: "storage#objects", items, nextPageToken }) };
  },
  stored: { status: 200, body: "{}" },
  deleted: { status: 204 },
  exists: [412, "conditionNotMet"],
  missing: [404, "notFound", "No such object: bucket/a/1"],
  // As in "Perform resumable uploads" of Google's docs: a session ignores bytes that it has, and a complete one says so again.
  upload(state, { kind, request, body }) {
    if (kind === "begin") {
      state.session = { bytes: Buffer.alloc(0), isComplete: false };
      return {
        status: 200,
        headers: { location: "http://127.0.0.1:1/upload?uploadType=resumable&upload_id=session-1" },
      };
    }
    const session = state.session!;
    if (session.isComplete) return GCS.stored;
    if (kind === "cancel") return { status: 499 };
    const [from, last, size] = request.headers["content-range"]!.match(/\d+/g)!.map(Number) as [
      number,
      number,
      number?,
    ];
    const length = last + 1 - from;
    const isAligned = size !== undefined || length % (256 << 10) === 0;
    if (from > session.bytes.length || !isAligned || length !== Number(request.headers["content-length"])) {
      return GCS.error(400, "wrong offset or size");
    }
    const bytes = (session.bytes = Buffer.concat([session.bytes, body.subarray(session.bytes.length - from)]));
    if (bytes.length !== size)
      return { status: 308, headers: bytes.length > 0 ? { range: `bytes=0-${bytes.length - 1}` } : {} };
    session.isComplete = true;
    state.object = bytes;
    return GCS.stored;
  },
};

const PROTOCOLS = { s3: S3, gs: GCS, az: AZURE };

/** The response with the last page of a listing. */
export const pageOf = (scheme: Scheme, keys: readonly string[]): Reply => PROTOCOLS[scheme].page(keys);

function carryOut(protocol: Protocol, state: State, received: Received): Reply {
  const { kind, body } = received;
  if (["begin", "part", "complete", "cancel"].includes(kind)) return protocol.upload(state, received);
  if (kind === "list") return protocol.page(["a/1"]);
  if (kind === "create" && state.object !== undefined) return protocol.error(...protocol.exists);
  if (kind === "create" || kind === "put") {
    state.object = body;
    return protocol.stored;
  }
  if (state.object === undefined && !(kind === "delete" && protocol === S3)) return protocol.error(...protocol.missing);
  if (kind !== "delete") return { status: 200, headers: VERSION, body: state.object! };
  state.object = undefined;
  return protocol.deleted;
}

/**
 * A target on a store of one object, "a/1". `handle` gets each request. Time passes only by `pass`, and a backoff ends at once.
 * The credential is "first-key" until `rotate`, except on Azure. `env` changes the environment before the target opens.
 */
export async function scriptedStore(scheme: Scheme, handle: (exchange: Exchange) => void, env: object = {}) {
  const protocol = PROTOCOLS[scheme];
  const state: State = {};
  const server = createServer(async (request, response) => {
    const query = new URL(request.url!, "http://store").searchParams;
    const body = await buffer(request).catch(() => undefined);
    if (body === undefined) return;
    const received = { kind: protocol.kindOf(request, query), request, query, body };
    const send = ({ status, headers, body = "" }: Reply): void =>
      void response.writeHead(status, { ...headers, "content-length": Buffer.byteLength(body) }).end(body);
    handle({
      ...received,
      response,
      apply(kept = body) {
        const reply = carryOut(protocol, state, { ...received, body: kept });
        return () => send(reply);
      },
      fail: (...error) => send(protocol.error(...error)),
      page: (...page) => send(protocol.page(...page)),
    });
  });
  const port = await listen(server);

  const metadata = await MetadataServer.start();
  const home = temporaryDir();
  const file = join(home, "credentials");
  const rotate = (key: string): void => {
    metadata.token = key;
    writeFileSync(file, `[default]\naws_access_key_id = ${key}\naws_secret_access_key = secret-${key}\n`);
  };
  rotate("first-key");
  onTestFinished(() => {
    vi.unstubAllEnvs();
    metadata.close();
  });
  const aws = { AWS_SHARED_CREDENTIALS_FILE: file, AWS_ACCESS_KEY_ID: undefined, AWS_PROFILE: undefined };
  const all = {
    ...metadata.env(home),
    ...aws,
    AWS_EC2_METADATA_DISABLED: "true",
    AZURE_STORAGE_KEY: btoa("key"),
    ...env,
  };
  for (const [name, value] of Object.entries(all)) vi.stubEnv(name, value);

  const clock = new VirtualClock();
  const pass = (ms: number): void => {
    const end = clock.now() + ms;
    while ((clock.nextTime() ?? Infinity) <= end) clock.runNext();
    clock.advanceTo(end);
  };
  const backoffs: number[] = [];
  const target = await protocol.open(`http://127.0.0.1:${port}`, {
    now: () => clock.now(),
    wallNow: () => clock.wallNow(),
    every: (ms, callback) => clock.every(ms, callback),
    defer: (callback) => clock.defer(callback),
    after(ms, callback) {
      backoffs.push(ms);
      const immediate = setImmediate(callback);
      return { cancel: () => clearImmediate(immediate) };
    },
  });
  const { signal } = new AbortController();
  const put = (bytes: Buffer): Promise<void> => target.put("a/1", Readable.from([bytes]), signal);
  const read = async (): Promise<Buffer> => buffer((await target.get("a/1", signal))!);
  return { target, clock, pass, backoffs, metadata, rotate, put, read };
}
