/** The way to S3 and to Google Cloud Storage through a proxy. Azure's SDK uses `HTTPS_PROXY` by itself. */
import { Agent, type RequestOptions } from "node:https";
import type { Duplex } from "node:stream";
import { badConfig } from "../../../base/errors.ts";

/** Node.js 26.0 quotes the proxy's URL, with its password, in the error of a failed tunnel. This agent removes the password. */
class ProxyAgent extends Agent {
  readonly #url: URL;

  constructor(url: URL) {
    // Without `NO_PROXY`, because the user has asked for the proxy.
    super({ keepAlive: true, proxyEnv: { HTTPS_PROXY: url.href } });
    this.#url = url;
  }

  override createConnection(
    options: RequestOptions,
    done?: (error: Error | null, socket: Duplex) => void,
  ): Duplex | null | undefined {
    const redacted = (text = ""): string => text.replaceAll(this.#url.href, this.#url.origin);
    return super.createConnection(options, (error, socket) => {
      if (error) Object.assign(error, { message: redacted(error.message), stack: redacted(error.stack) });
      done?.(error, socket);
    });
  }
}

/**
 * The agent for HTTPS requests, or undefined for direct ones. `HTTPS_PROXY` alone is not enough, because many machines set it for
 * other traffic, and reach their bucket directly. Throws `BAD_CONFIG`, without quoting the proxy's URL, which may have a password.
 */
export function proxyAgent(): Agent | undefined {
  const { QUORATE_BACKUP_USE_PROXY: use = "", HTTPS_PROXY, https_proxy } = process.env;
  if (/^(|0|false)$/.test(use)) return undefined;
  if (!/^(1|true)$/.test(use)) throw badConfig("QUORATE_BACKUP_USE_PROXY must be true or false");
  const url = HTTPS_PROXY || https_proxy || "";
  try {
    if (/^https?:\/\//.test(url)) return new ProxyAgent(new URL(url));
  } catch {
    // The URL, or an escape in its password, is malformed.
  }
  throw badConfig("QUORATE_BACKUP_USE_PROXY needs an http: or https: URL in HTTPS_PROXY");
}
