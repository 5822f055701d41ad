/** Detects and dials a real etcd for `connect`. Loaded lazily, when a client first needs it. */

import { StoreError } from "../base/errors.ts";
import { type ConnectionOptions, credentialsOf } from "../client/connection.ts";
import { type EtcdChannelOptions, openEtcdChannel } from "../client/etcd/channel.ts";
import type { Clock } from "../platform/clock.ts";
import { httpUrl } from "../protocol/urls.ts";
import type { ClientChannel } from "../transport/channel/client-channel.ts";
import { isNotHttp1 } from "../transport/node/dial.ts";
import { get } from "../transport/node/http-get.ts";
import { dialHttp2, type Http2DialOptions } from "../transport/node/http2-client.ts";

export type EtcdOptions = Omit<EtcdChannelOptions, "clock" | "timeoutMs" | "signal" | "credentials" | "isEtcd"> &
  Pick<ConnectionOptions, "username" | "password" | "token" | "exactlyOnce">;

/**
 * Requests `/version` to detect whether the server is etcd or a quorate member. Resolves with `undefined` if it is
 * neither, or does not respond. etcd may serve only gRPC on this port, so a server that speaks HTTP/2 but not HTTP/1.1
 * counts as etcd. Before that conclusion, `/version` is retried once, because a member that is just starting may have
 * rejected the first request.
 */
export async function detectServer(
  url: string,
  dialOptions: Http2DialOptions,
): Promise<"etcd" | "quorate" | undefined> {
  const server = await versionAt(url, dialOptions);
  if (server !== "no HTTP/1.1") return server;
  try {
    (await dialHttp2(httpUrl(url), dialOptions)).close();
  } catch {
    return undefined;
  }
  const again = await versionAt(url, dialOptions);
  return again === "no HTTP/1.1" ? "etcd" : again;
}

async function versionAt(
  url: string,
  dialOptions: Http2DialOptions,
): Promise<"etcd" | "quorate" | "no HTTP/1.1" | undefined> {
  try {
    const version: unknown = JSON.parse(await get(`${httpUrl(url)}/version`, dialOptions));
    if (typeof version !== "object" || version === null || !("etcdserver" in version)) return undefined;
    return "quorate" in version ? "quorate" : "etcd";
  } catch (error) {
    return isNotHttp1(error) ? "no HTTP/1.1" : undefined;
  }
}

export async function dialEtcd(
  url: string,
  dialOptions: Http2DialOptions,
  options: EtcdOptions,
  clock: Clock,
): Promise<ClientChannel> {
  checkEtcdOptions(options);
  const { timeoutMs, signal } = dialOptions;
  const caller = await dialHttp2(httpUrl(url), dialOptions);
  const credentials = credentialsOf(options);
  const isEtcd = async (): Promise<boolean> => (await versionAt(url, dialOptions)) === "etcd";
  return openEtcdChannel(caller, { ...options, clock, timeoutMs, signal, credentials, isEtcd });
}

/** Throws for an option that etcd does not support. */
export function checkEtcdOptions({ exactlyOnce }: EtcdOptions): void {
  if (exactlyOnce !== true) return;
  throw new StoreError("NOT_SUPPORTED_BY_ETCD", {
    message:
      "quorate: etcd cannot deduplicate retried writes: omit `exactlyOnce`, and guard such writes with a condition",
  });
}
