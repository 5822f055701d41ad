/** Sends requests to Google's JSON API, with the default credentials. Google's SDK for storage cannot abort a request. */
import { request as httpRequest, type IncomingMessage } from "node:http";
import { type Agent, request as httpsRequest } from "node:https";
import type * as Library from "google-auth-library";
import { onceAborted } from "../../../base/abort.ts";
import { messageOf } from "../../../base/errors.ts";
import { loadPackage } from "./object-store.ts";

const SCOPE = "https://www.googleapis.com/auth/devstorage.read_write";
/** Only a token with this scope may impersonate a service account. */
const IAM_SCOPE = "https://www.googleapis.com/auth/iam";
/** The body of an error may come from a proxy, and have any size. */
const ERROR_BYTES_MAX = 64 << 10;

export type Fields = Readonly<Record<string, string>>;

export interface Call {
  readonly method: string;
  readonly path: string;
  readonly query?: Fields;
  readonly headers?: Fields;
  readonly body?: Uint8Array;
}

/** An error of the connection has none of these fields. */
export interface GoogleError extends Error {
  readonly status?: number;
  /** Whether the request belongs to a resumable upload. */
  readonly hasSession?: boolean;
  /** Those of the request. */
  readonly secrets?: readonly (string | undefined)[];
}

/** Throws a `GoogleError`, unless the response has an `expected` status, by default 200. The caller must read the body. */
export type GoogleClient = (call: Call, signal: AbortSignal, expected?: readonly number[]) => Promise<IncomingMessage>;

/** `httpsAgent` is that of a proxy. Throws `BAD_CONFIG` if google-auth-library is not installed. */
export function googleClient(endpoint: string, httpsAgent: Agent | undefined): GoogleClient {
  const { GoogleAuth, Impersonated, gcpMetadata } = loadPackage<typeof Library>(
    "google-auth-library",
    "Google Cloud Storage",
  );
  // No request needs a project. Without one, the library would run `gcloud` to find it
  // (findings/google-auth-runs-gcloud-for-a-token.sh).
  const authWith = (...scopes: string[]): Library.GoogleAuth => new GoogleAuth({ scopes, projectId: "unused" });
  const [plain, impersonating] = [authWith(SCOPE), authWith(SCOPE, IAM_SCOPE)];
  // The library gives the same scopes to the identity that impersonates. Other tokens need no more than `SCOPE`.
  const authorize = async () =>
    ((await plain.getClient()) instanceof Impersonated ? impersonating : plain).getRequestHeaders();

  const noCredentials = (error: unknown): never => {
    // The metadata server of a new pod may be late, and the library would remember that there is none.
    // google-auth-library 9.0 lacks `gcpMetadata`, so the peer dependency needs a later version.
    gcpMetadata.resetIsAvailableCache();
    const message = messageOf(error)
      // The parser quotes the text around its error, which may be a key.
      .replace(/Unexpected token.*is not valid JSON/s, "it is not valid JSON")
      // Users put the key itself into the variable for its path.
      .replace(/The file at .*/s, "it must be the path of a file that this process can read");
    throw Object.assign(new Error(message), { code: "NoCredentials", status: 401 });
  };

  return async ({ method, path, query, headers, body }, signal, expected = [200]) => {
    const identity = Object.fromEntries(new Headers(await authorize().catch(noCredentials)));
    signal.throwIfAborted();
    const url = new URL(`${endpoint}${path}?${new URLSearchParams(query)}`);
    const [request, agent] = url.protocol === "https:" ? [httpsRequest, httpsAgent] : [httpRequest];
    const options = { method, agent, headers: { ...identity, ...headers } };
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      // Google requires a length, also of an empty body.
      if (method !== "GET") options.headers["content-length"] = `${body?.length ?? 0}`;
      const sent = request(url, options, resolve).on("error", reject);
      let open: { destroy(error: Error): void } = sent.once("response", (received) => (open = received));
      // Not the option `signal`: it can end a body early without an error.
      const unsubscribe = onceAborted(signal, () => open.destroy(signal.reason));
      sent.once("close", unsubscribe).end(body);
    });
    const status = response.statusCode!;
    if (expected.includes(status)) return response;
    const secrets = [identity.authorization?.replace("Bearer ", ""), query?.upload_id];
    const fields = { code: `HTTP ${status}`, status, secrets, hasSession: query?.upload_id !== undefined };
    throw Object.assign(new Error(messageIn(await startOf(response))), fields);
  };
}

/** Closes the connection if the body is longer than `ERROR_BYTES_MAX`. */
async function startOf(response: IncomingMessage): Promise<string> {
  let start = "";
  for await (const chunk of response.setEncoding("utf8")) {
    start += chunk;
    if (Buffer.byteLength(start) > ERROR_BYTES_MAX) break;
  }
  return start;
}

/** The error of a download is plain text. Other errors are JSON. */
function messageIn(body: string): string {
  try {
    return JSON.parse(body).error.message ?? body;
  } catch {
    return body;
  }
}
