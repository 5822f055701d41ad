/** The way to an object store through a proxy. */
import { Agent, type RequestOptions } from "node:https";
import type { Duplex } from "node:stream";
import { badConfig } from "../../../base/errors.ts";
import type { Clock } from "../../clock.ts";
import { failureKindOf } from "./object-store.ts";

/** The time to open a tunnel, with the handshake in it. Until then, the abort of a request does not reach its socket. */
const TUNNEL_MS = 10_000;

/** Without a status, the proxy has closed the connection. */
function isTransient(error: NodeJS.ErrnoException & { readonly statusCode?: number }): boolean {
  if (error.code !== "ERR_PROXY_TUNNEL") return false;
  return error.statusCode === undefined || ["transient", "rate limit"].includes(failureKindOf(error, error.statusCode));
}

/** Gives a tunnel a timeout, and errors that are safe to show and that the stores' libraries understand. */
class ProxyAgent extends Agent {
  readonly #url: URL;
  readonly #clock: Clock;

  constructor(url: URL, clock: Clock) {
    // Without `NO_PROXY`, because the caller has chosen the proxy.
    super({ keepAlive: true, proxyEnv: { HTTPS_PROXY: url.href } });
    this.#url = url;
    this.#clock = clock;
  }

  override createConnection(
    options: RequestOptions,
    done?: (error: Error | null, socket: Duplex) => void,
  ): Duplex | null | undefined {
    // Node.js 26.0 quotes the proxy's URL, with its password.
    const redacted = (text = ""): string => text.replaceAll(this.#url.href, this.#url.origin);
    const toProxy = super.createConnection(options, (error, socket) => {
      timer.cancel();
      if (error) Object.assign(error, { message: redacted(error.message), stack: redacted(error.stack) });
      // The libraries retry a reset connection, but do not know the code for a tunnel.
      if (error && isTransient(error)) Object.assign(error, { code: "ECONNRESET" });
      done?.(error, socket);
    });
    // The option `timeout` would end with the proxy's response, before the handshake.
    const timer = this.#clock.after(TUNNEL_MS, () =>
      toProxy?.destroy(Object.assign(new Error("the proxy has opened no tunnel in time"), { code: "ETIMEDOUT" })),
    );
    return toProxy;
  }
}

/** An agent for the proxy in `HTTPS_PROXY`. Undefined unless that is an http: or https: URL. */
export function agentOfHttpsProxy(clock: Clock): Agent | undefined {
  const url = process.env.HTTPS_PROXY || process.env.https_proxy || "";
  try {
    return /^https?:\/\//.test(url) ? new ProxyAgent(new URL(url), clock) : undefined;
  } catch {
    // The URL, or an escape in its password, is malformed.
    return undefined;
  }
}

/**
 * The agent for HTTPS requests, or undefined for direct ones. `HTTPS_PROXY` alone is not enough, because many machines set it for
 * other traffic, and reach their bucket directly. Throws `BAD_CONFIG`, without quoting the proxy's URL, which may have a password.
 */
export function proxyAgent(clock: Clock): Agent | undefined {
  const { QUORATE_BACKUP_USE_PROXY: use = "" } = process.env;
  if (/^(|0|false)$/.test(use)) return undefined;
  if (!/^(1|true)$/.test(use)) throw badConfig("QUORATE_BACKUP_USE_PROXY must be true or false");
  const agent = agentOfHttpsProxy(clock);
  if (agent === undefined) throw badConfig("QUORATE_BACKUP_USE_PROXY needs an http: or https: URL in HTTPS_PROXY");
  return agent;
}
