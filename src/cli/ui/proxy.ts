/**
 * The local proxy for the web UI (`quorate ui`). It helps if the browser does not have the cluster's certificates. It
 * also works for a real etcd, which has no web UI of its own.
 */
import { randomBytes, timingSafeEqual } from "node:crypto";
import { encodeUtf8 } from "../../base/bytes.ts";
import { messageOf } from "../../base/errors.ts";
import { endpointUrl } from "../../client/addresses.ts";
import type { LoginOptions } from "../../client/connection.ts";
import { detectServer } from "../../embed/connect-etcd.ts";
import { type ClientTls, openClientTls } from "../../embed/tls.ts";
import { silent } from "../../platform/log.ts";
import { loadUi } from "../../platform/node/ui-assets.ts";
import { UI_MODES, type UiMode } from "../../protocol/request-table.ts";
import { httpUrl } from "../../protocol/urls.ts";
import { UiEndpoint } from "../../server/listeners/ui.ts";
import { ClientListener } from "../../server/listeners/websocket.ts";
import { FROM_CLIENT, FrameWriter } from "../../transport/channel/client-wire.ts";
import { type HttpExchange, sendResponse, textResponse } from "../../transport/http-exchange.ts";
import type { Connection, Listener } from "../../transport/network.ts";
import { getHeaders } from "../../transport/node/http-get.ts";
import type { Tls } from "../../transport/node/tls.ts";
import { WebSocketNetwork } from "../../transport/node/websocket.ts";
import { EtcdUiBackend } from "./etcd-adapter.ts";

export interface UiProxyOptions {
  readonly endpoints: readonly string[];
  readonly tls?: ClientTls | undefined;
  /** 0 picks a free port. */
  readonly port: number;
  readonly dialTimeoutMs: number;
  /** The credentials to use until a user logs in through the web UI. */
  readonly login?: LoginOptions | undefined;
  /** Returns this user's auth token, for quorate members. `undefined` if there is no user. */
  readonly tokenOf?: (() => Promise<string | undefined>) | undefined;
}

const MAX_FRAME_BYTES = 1 << 30;
/**
 * The limit for frames that are buffered while the proxy connects to a member. A browser sends its hello, and then
 * waits for the member's response.
 */
const MAX_EARLY_FRAMES = 4;

/**
 * Returns the listener, whose `url` is that of the page. Every user of this machine can reach the port, so the page has a
 * random path, and all other paths are rejected.
 */
export async function serveUi(options: UiProxyOptions): Promise<Listener> {
  const base = Buffer.from(`/${randomBytes(16).toString("hex")}/ui/`);
  const isAllowedPath = (path: string): boolean => {
    const start = Buffer.from(path).subarray(0, base.length);
    return start.length === base.length && timingSafeEqual(start, base);
  };
  const listener = await listen(options, isAllowedPath);
  return { url: `${listener.url.replace("ws:", "http:")}${base}`, close: () => listener.close() };
}

/** Listens on the loopback address. Quorate members decide what the web UI may do, by their `ui` option. */
async function listen(options: UiProxyOptions, isAllowedPath: (path: string) => boolean): Promise<Listener> {
  const { endpoints, tls: given, port, dialTimeoutMs, login, tokenOf } = options;
  const tls = given === undefined ? undefined : await openClientTls(given, silent);
  const network = new WebSocketNetwork({ tls });
  const sockets = endpoints.map(
    (endpoint) => `${endpointUrl(endpoint, tls !== undefined).replace(/\/$/, "")}/ui/socket`,
  );
  const url = `ws://127.0.0.1:${port}`;
  const here = { members: () => [], userName: () => undefined, log: silent };
  const isEtcd = await isEtcdCluster(endpoints, tls, dialTimeoutMs);
  const user = login?.username;
  const endpointIn = (ui: UiMode): UiEndpoint =>
    new UiEndpoint(here, { ui, listenClientUrl: url, loadUi, isEtcd, user, isAllowedPath, endpoints });
  const uiEndpoint = endpointIn("edit");
  const byMode = new Map(UI_MODES.map((mode) => [mode, endpointIn(mode)]));
  const respond = async (exchange: HttpExchange): Promise<void> => {
    // With HEAD, the page asks what it may do. It then offers no button that the member would reject.
    const asksMode = !isEtcd && exchange.request.method === "HEAD";
    const mode = asksMode ? await modeOf(sockets, tls, dialTimeoutMs) : "edit";
    if (!byMode.get(mode)!.serve(exchange)) sendResponse(exchange, textResponse(404, "not found\n"));
  };
  const onRequest = (exchange: HttpExchange): void => void respond(exchange);
  if (isEtcd) {
    const host = await EtcdUiBackend.open({ endpoints, tls, dialTimeoutMs, login });
    const listener = new ClientListener(host, {
      network,
      url,
      allowedOrigins: [],
      maxFrameBytes: MAX_FRAME_BYTES,
      uiEndpoint,
      onRequest,
    });
    const close = async (): Promise<void> => {
      await listener.close();
      host.close();
    };
    return { url: await listener.listen(), close };
  }

  /** Connects to the first member that responds. If the connection closes, the web UI reconnects. */
  const dial = async (): Promise<Connection> => {
    let last: unknown;
    for (const socket of sockets) {
      try {
        return await network.dial(socket, { maxFrameBytes: MAX_FRAME_BYTES, timeoutMs: dialTimeoutMs });
      } catch (error) {
        last = error;
      }
    }
    throw last;
  };
  const bridge = async (browser: Connection): Promise<void> => {
    const early: Uint8Array[] = [];
    let isClosed = false;
    browser.onFrame = (frame) => {
      if (early.push(frame) > MAX_EARLY_FRAMES) browser.close("too many frames before the member responded");
    };
    browser.onClose = () => {
      isClosed = true;
    };
    try {
      const token = await tokenOf?.();
      const member = await dial();
      if (isClosed) {
        member.close("the browser disconnected");
        return;
      }
      member.onFrame = (hello) => {
        // The member has sent its hello, so it accepts the token now. All requests of the web UI come after it.
        if (token !== undefined) member.send(loginFrame(token));
        member.onFrame = (frame) => browser.send(frame);
        browser.send(hello);
      };
      member.onClose = (reason) => browser.close(reason);
      browser.onFrame = (frame) => member.send(frame);
      browser.onClose = (reason) => member.close(reason);
      for (const frame of early) member.send(frame);
    } catch (error) {
      browser.close(messageOf(error));
    }
  };
  return network.listen({
    url,
    maxFrameBytes: MAX_FRAME_BYTES,
    allowedOrigins: [],
    checkUiRequest: uiEndpoint.checkOrigin,
    onConnection: (browser) => void bridge(browser),
    onRequest,
  });
}

/** The mode of the first member that responds, to which the page's connection goes too. The member enforces it, so the fallback is safe. */
async function modeOf(sockets: readonly string[], tls: Tls | undefined, timeoutMs: number): Promise<UiMode> {
  for (const socket of sockets) {
    const headers = await getHeaders(new URL(".", httpUrl(socket)).href, { timeoutMs, tls }).catch(() => undefined);
    const mode = UI_MODES.find((each) => each === headers?.["quorate-ui"]);
    if (mode !== undefined) return mode;
  }
  return "edit";
}

function loginFrame(token: string): Uint8Array {
  const writer = new FrameWriter(token.length + 16);
  writer.plain(FROM_CLIENT.login, encodeUtf8(token));
  return writer.finish();
}

async function isEtcdCluster(endpoints: readonly string[], tls: Tls | undefined, timeoutMs: number): Promise<boolean> {
  for (const endpoint of endpoints) {
    const server = await detectServer(endpointUrl(endpoint, tls !== undefined), { timeoutMs, tls });
    if (server !== undefined) return server === "etcd";
  }
  return false;
}
