/** The way to S3 and to Google Cloud Storage through a proxy. Azure's SDK uses `HTTPS_PROXY` by itself. */
import type { Agent } from "node:https";
import type * as Library from "https-proxy-agent";
import { badConfig } from "../../../base/errors.ts";
import { loadPackage } from "./object-store.ts";

/**
 * The agent for HTTPS requests, or undefined for direct ones. `HTTPS_PROXY` alone is not enough, because many machines set it for
 * other traffic, and reach their bucket directly. Throws `BAD_CONFIG`, without quoting the proxy's URL, which may have a password.
 */
export function proxyAgent(): Agent | undefined {
  const { QUORATE_BACKUP_USE_PROXY: use = "", HTTPS_PROXY, https_proxy } = process.env;
  if (/^(|0|false)$/.test(use)) return undefined;
  if (!/^(1|true)$/.test(use)) throw badConfig("QUORATE_BACKUP_USE_PROXY must be true or false");
  const url = HTTPS_PROXY || https_proxy || "";
  if (!/^https?:\/\//.test(url) || !URL.canParse(url)) {
    throw badConfig("QUORATE_BACKUP_USE_PROXY needs an http: or https: URL in HTTPS_PROXY");
  }
  const { HttpsProxyAgent } = loadPackage<typeof Library>("https-proxy-agent", "a store behind a proxy");
  return new HttpsProxyAgent(url, { keepAlive: true });
}
