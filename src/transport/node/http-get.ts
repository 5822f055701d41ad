import { type IncomingHttpHeaders, type IncomingMessage, Agent as PlainAgent, get as plainGet } from "node:http";
import { type RequestOptions, Agent as SecureAgent, get as secureGet } from "node:https";
import { urlToHttpOptions } from "node:url";
import { onceAborted } from "../../base/abort.ts";
import { messageOf } from "../../base/errors.ts";
import { pauseAwareTimeout } from "../../platform/clock.ts";
import { NodeClock } from "../../platform/node/clock.ts";
import type { Http2DialOptions } from "./http2-client.ts";
import { lookup } from "./lookup.ts";
import type { Tls } from "./tls.ts";

const clock = new NodeClock();
const BODY_BYTES_MAX = 64 << 10;

/** Fetches a short text. Rejects if there is no response within `timeoutMs`, and for every status other than 200. */
export function get(url: string, options: Http2DialOptions): Promise<string> {
  return request(url, options, textOf);
}

/** Fetches only the headers, whatever the status is. Rejects if there is no response within `timeoutMs`. */
export function getHeaders(url: string, options: Http2DialOptions): Promise<IncomingHttpHeaders> {
  return request(url, options, async (response) => response.destroy().headers);
}

async function request<T>(
  url: string,
  { timeoutMs, signal, tls }: Http2DialOptions,
  read: (response: IncomingMessage) => Promise<T>,
): Promise<T> {
  const stop = new AbortController();
  // The deadline is for the whole request.
  const timer = pauseAwareTimeout(clock, timeoutMs, () => stop.abort(new Error(`no response within ${timeoutMs} ms`)));
  const forget = onceAborted(signal, () => stop.abort(new Error("cancelled")));
  try {
    const result = await read(await send(new URL(url), tls, stop.signal));
    // A body without a length ends when its socket closes, also after an abort.
    stop.signal.throwIfAborted();
    return result;
  } catch (error) {
    throw stop.signal.reason ?? error;
  } finally {
    timer.cancel();
    forget();
  }
}

/** Uses an agent of its own, because the application may have given the global agents a proxy. */
function send(url: URL, tls: Tls | undefined, signal: AbortSignal): Promise<IncomingMessage> {
  const isSecure = url.protocol === "https:";
  const agent = isSecure ? new SecureAgent({ lookup }) : new PlainAgent({ lookup });
  const secured = isSecure ? tls?.optionsFor(urlToHttpOptions(url).hostname!) : undefined;
  return new Promise((resolve, reject) => {
    (isSecure ? secureGet : plainGet)(url, { ...(secured as RequestOptions | undefined), agent, signal }, resolve)
      .on("error", reject)
      // Node.js emits no "response" for a 101. `textOf` rejects it, and closes the socket.
      .on("upgrade", resolve);
  });
}

async function textOf(response: IncomingMessage): Promise<string> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  try {
    if (response.statusCode !== 200) throw new Error(`the status is ${response.statusCode}`);
    for await (const chunk of response as AsyncIterable<Buffer>) {
      bytes += chunk.length;
      if (bytes > BODY_BYTES_MAX) throw new Error(`it has exceeded ${BODY_BYTES_MAX} bytes`);
      chunks.push(chunk);
    }
    return Buffer.concat(chunks).toString();
  } catch (cause) {
    response.destroy();
    // Without the code of the cause: this server speaks HTTP/1.1, and `isNotHttp1` would deny that for `ECONNRESET`.
    throw new Error(`bad response: ${messageOf(cause)}`, { cause });
  }
}
