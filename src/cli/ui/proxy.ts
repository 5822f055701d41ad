/**
 * `quorate ui`: serves the web page on this machine. That helps if the browser does not have the cluster's
 * certificates. It also works for a real etcd, which has no page of its own.
 */
import { encodeUtf8 } from "../../base/bytes.ts";
import { messageOf } from "../../base/errors.ts";
import { endpointUrl } from "../../client/addresses.ts";
import type { LoginOptions } from "../../client/connection.ts";
import { serverAt } from "../../node/connect-etcd.ts";
import { type ClientTls, openClientTls } from "../../node/tls.ts";
import { silent } from "../../platform/log.ts";
import { loadPage } from "../../platform/node/ui-assets.ts";
import { PageDoor } from "../../server/listeners/ui.ts";
import { ClientListener } from "../../server/listeners/websocket.ts";
import { FROM_CLIENT, FrameWriter } from "../../transport/client-wire.ts";
import { type HttpExchange, sendAnswer, textAnswer } from "../../transport/http-exchange.ts";
import type { Connection, Listener } from "../../transport/network.ts";
import type { Tls } from "../../transport/node/tls.ts";
import { WebSocketNetwork } from "../../transport/node/websocket.ts";
import { EtcdPage } from "./etcd-adapter.ts";

export interface PageProxyOptions {
  readonly endpoints: readonly string[];
  readonly tls?: ClientTls | undefined;
  /** 0 takes a free one. */
  readonly port: number;
  readonly dialTimeoutMs: number;
  /** The user of the page, until somebody logs in there. */
  readonly login?: LoginOptions | undefined;
  /** Returns a token of this user, for members of quorate. `undefined` if there is no user. */
  readonly tokenOf?: (() => Promise<string | undefined>) | undefined;
}

const MAX_FRAME_BYTES = 1 << 30;
/**
 * The most frames that may wait for the connection to a member. A browser sends its greeting, and then waits for the
 * member's answer.
 */
const GREETING_FRAMES_MAX = 4;

/** Listens on the loopback address. Members of quorate decide what the page may do, by their option `ui`. */
export async function servePage(options: PageProxyOptions): Promise<Listener> {
  const { endpoints, tls: given, port, dialTimeoutMs, login, tokenOf } = options;
  const tls = given === undefined ? undefined : await openClientTls(given, silent);
  const network = new WebSocketNetwork({ tls });
  const sockets = endpoints.map(
    (endpoint) => `${endpointUrl(endpoint, tls !== undefined).replace(/\/$/, "")}/ui/socket`,
  );
  const url = `ws://127.0.0.1:${port}`;
  const here = { members: () => [], userName: () => undefined, log: silent };
  const isEtcd = await isOfEtcd(endpoints, tls, dialTimeoutMs);
  const user = login?.username;
  const door = new PageDoor(here, { ui: "edit", listenClientUrl: url, loadPage, isEtcd, user });
  const onRequest = (exchange: HttpExchange): void => {
    if (!door.serve(exchange)) sendAnswer(exchange, textAnswer(404, "the page is at /ui/\n"));
  };
  if (isEtcd) {
    const host = await EtcdPage.open({ endpoints, tls, dialTimeoutMs, login });
    const options = { network, url, allowedOrigins: [], maxFrameBytes: MAX_FRAME_BYTES, page: door, onRequest };
    const listener = new ClientListener(host, options);
    const close = async (): Promise<void> => {
      await listener.close();
      host.close();
    };
    return { url: await listener.listen(), close };
  }

  /** Connects to the first member that answers. If the connection ends, the page connects again. */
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
  const bridge = async (near: Connection): Promise<void> => {
    const early: Uint8Array[] = [];
    let isOver = false;
    near.onFrame = (frame) => {
      if (early.push(frame) > GREETING_FRAMES_MAX) near.close("too many frames before the member answered");
    };
    near.onClose = () => {
      isOver = true;
    };
    try {
      const token = await tokenOf?.();
      const far = await dial();
      if (isOver) {
        far.close("the page is gone");
        return;
      }
      far.onFrame = (greeting) => {
        // The member has greeted, so it takes a login. All requests of the page come after it.
        if (token !== undefined) far.send(loginFrame(token));
        far.onFrame = (frame) => near.send(frame);
        near.send(greeting);
      };
      far.onClose = (reason) => near.close(reason);
      near.onFrame = (frame) => far.send(frame);
      near.onClose = (reason) => far.close(reason);
      for (const frame of early) far.send(frame);
    } catch (error) {
      near.close(messageOf(error));
    }
  };
  return network.listen({
    url,
    maxFrameBytes: MAX_FRAME_BYTES,
    allowedOrigins: [],
    judgePage: door.judge,
    onConnection: (near) => void bridge(near),
    onRequest,
  });
}

function loginFrame(token: string): Uint8Array {
  const writer = new FrameWriter(token.length + 16);
  writer.plain(FROM_CLIENT.login, encodeUtf8(token));
  return writer.finish();
}

async function isOfEtcd(endpoints: readonly string[], tls: Tls | undefined, timeoutMs: number): Promise<boolean> {
  for (const endpoint of endpoints) {
    const server = await serverAt(endpointUrl(endpoint, tls !== undefined), { timeoutMs, tls });
    if (server !== undefined) return server === "etcd";
  }
  return false;
}
