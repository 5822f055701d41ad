/** `fetch` for simulated machines. Node's own one has timers and pools that outlive a run, so its runs would differ. */
import http from "node:http";
import https from "node:https";
import { onceAborted } from "../../base/abort.ts";

const REDIRECTS = [301, 302, 303, 307, 308];
const REDIRECTS_MAX = 20;
const WITHOUT_BODY = [204, 205, 304];

export async function fetchOverHttp(...[input, init]: Parameters<typeof fetch>): Promise<Response> {
  const request = new Request(input, init);
  // The signal of the copy follows the caller's only until the copy is collected.
  const signal = init?.signal ?? (input instanceof Request ? input.signal : undefined);
  const headers: Record<string, string> = {
    accept: "*/*",
    "user-agent": "node",
    ...Object.fromEntries(request.headers),
  };
  let body = request.body === null ? undefined : Buffer.from(await request.arrayBuffer());
  let { method, url } = request;
  for (let redirects = 0; ; redirects++) {
    const response = await exchange(url, { method, headers }, body, signal);
    const location = response.headers.get("location");
    if (!REDIRECTS.includes(response.status) || location === null || request.redirect === "manual")
      return Object.defineProperties(response, { url: { value: url }, redirected: { value: redirects > 0 } });
    void response.body?.cancel();
    if (request.redirect === "error" || redirects === REDIRECTS_MAX) throw failure(new Error("unexpected redirect"));
    if (response.status === 303 || (response.status < 303 && method === "POST")) [method, body] = ["GET", undefined];
    url = new URL(location, url).href;
  }
}

const failure = (cause: unknown, message = "fetch failed"): TypeError => new TypeError(message, { cause });

function exchange(
  url: string,
  { method, headers }: { readonly method: string; readonly headers: Record<string, string> },
  body: Buffer | undefined,
  signal: AbortSignal | undefined,
): Promise<Response> {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const length = body && { "content-length": body.length };
    const request = (url.startsWith("https:") ? https : http).request(url, {
      method,
      timeout: 0,
      headers: { ...headers, ...length },
    });
    const reasonFor = (error: unknown, message?: string): unknown =>
      signal?.aborted ? signal.reason : failure(error, message);
    request.once(
      "close",
      onceAborted(signal, () => request.destroy(new Error("aborted"))),
    );
    request.on("error", (error) => reject(reasonFor(error)));
    request.once("response", (incoming) => {
      const { statusCode: status = 0, statusMessage: statusText = "", headersDistinct } = incoming;
      const pairs = Object.entries(headersDistinct).flatMap(([name, values = []]) =>
        values.map((value): [string, string] => [name, value]),
      );
      let isCancelled = false;
      const stream = new ReadableStream<Uint8Array>({
        start(controller) {
          incoming.on("data", (chunk) => isCancelled || controller.enqueue(Uint8Array.from(chunk)));
          incoming.once("end", () => isCancelled || controller.close());
          incoming.on("error", (error) => controller.error(reasonFor(error, "terminated")));
        },
        cancel() {
          isCancelled = true;
          request.destroy();
        },
      });
      const hasBody = method !== "HEAD" && !WITHOUT_BODY.includes(status);
      resolve(new Response(hasBody ? stream : null, { status, statusText, headers: pairs }));
    });
    request.end(body);
  });
}
