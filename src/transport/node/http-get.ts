import { Agent as PlainAgent } from "node:http";
import { Agent as SecureAgent } from "node:https";
import axios from "axios";
import { onceAborted } from "../../base/abort.ts";
import { pauseAwareTimeout } from "../../platform/clock.ts";
import { NodeClock } from "../../platform/node/clock.ts";
import type { Http2DialOptions } from "./http2-client.ts";
import { lookup } from "./lookup.ts";

const clock = new NodeClock();

/** The application may use axios too. A new instance has none of its interceptors, and none of its default headers. */
const http = new axios.Axios({ adapter: "http", proxy: false, maxRedirects: 0, maxContentLength: 64 << 10 });

/** Fetches a short text. Rejects if there is no response within `timeoutMs`, and for every status other than 200. */
export async function get(url: string, { timeoutMs, signal, tls }: Http2DialOptions): Promise<string> {
  const [httpAgent, httpsAgent] = [new PlainAgent({ lookup }), new SecureAgent({ lookup })];
  if (tls !== undefined)
    httpsAgent.createConnection = ({ host, port }) => tls.connect({ host: String(host), port: Number(port) });
  const stop = new AbortController();
  // The deadline is for the whole request.
  const timer = pauseAwareTimeout(clock, timeoutMs, () => stop.abort(new Error(`no response within ${timeoutMs} ms`)));
  const forget = onceAborted(signal, () => stop.abort(new Error("cancelled")));
  try {
    const validateStatus = (status: number): boolean => status === 200;
    return (await http.get<string>(url, { httpAgent, httpsAgent, validateStatus, signal: stop.signal })).data;
  } catch (error) {
    throw stop.signal.reason ?? error;
  } finally {
    timer.cancel();
    forget();
  }
}
