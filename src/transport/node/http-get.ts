import { type IncomingMessage, get as plainGet, type RequestOptions } from "node:http";
import { get as secureGet } from "node:https";
import { onceAborted } from "../../base/abort.ts";
import { pauseAwareTimeout } from "../../platform/clock.ts";
import { NodeClock } from "../../platform/node/clock.ts";
import type { Http2DialOptions } from "./http2-client.ts";
import { lookup } from "./lookup.ts";

const clock = new NodeClock();

const BYTES_MAX = 64 << 10;

/** Fetches a short text. Rejects if there is no response within `timeoutMs`, and for every status other than 200. */
export function get(url: string, { timeoutMs, signal, tls }: Http2DialOptions): Promise<string> {
  return new Promise((resolve, reject) => {
    const receive = (response: IncomingMessage): void => {
      let text = "";
      response.setEncoding("utf8");
      response.on("data", (part: string) => {
        text += part;
        if (text.length > BYTES_MAX) response.destroy(new Error("the response is too large"));
      });
      response.on("error", reject);
      response.on("end", () => {
        if (response.statusCode === 200) resolve(text);
        else reject(new Error(`status ${response.statusCode}`));
      });
    };
    const options: RequestOptions = {
      ...(tls === undefined
        ? { agent: false, lookup }
        : { createConnection: ({ host, port }) => tls.connect({ host: String(host), port: Number(port) }) }),
    };
    const request = url.startsWith("https:") ? secureGet(url, options, receive) : plainGet(url, options, receive);
    // Node's own timeout restarts with each byte. This one limits the whole request.
    const timer = pauseAwareTimeout(clock, timeoutMs, () =>
      request.destroy(new Error(`no response within ${timeoutMs} ms`)),
    );
    const forget = onceAborted(signal, () => request.destroy(new Error("cancelled")));
    request.on("close", () => {
      timer.cancel();
      forget();
    });
    request.on("error", reject);
  });
}
