/**
 * The WebSocket network for Node.js: binary frames, never compressed. The same port also serves HTTP/1.1 and HTTP/2.
 */

import { type Logger, silent } from "../../platform/log.ts";
import { NodeClock } from "../../platform/node/clock.ts";
import { noCertificate, parseListenAddress } from "../address.ts";
import {
  BACKLOG_BYTES_MAX,
  type Connection,
  type DialOptions,
  type Listener,
  type ListenOptions,
  type Network,
} from "../network.ts";
import { RejectionLog } from "../rejection-log.ts";
import { dialWebSocket } from "./dial.ts";
import { SocketListener } from "./listener.ts";
import type { Tls } from "./tls.ts";

export interface WebSocketNetworkOptions {
  /** The maximum bytes that may be queued in one connection. Default `BACKLOG_BYTES_MAX`. */
  readonly backlogBytes?: number;
  /** Default: this network cannot listen with TLS, and trusts the system's certificate authorities when it dials. */
  readonly tls?: Tls | undefined;
  /** Logs why connections were rejected, and the loss of an advertised address. Default: no log. */
  readonly log?: Logger | undefined;
}

export class WebSocketNetwork implements Network {
  readonly #backlogBytes: number;
  readonly #tls: Tls | undefined;
  readonly #log: Logger;
  readonly #rejections: RejectionLog;

  constructor({ backlogBytes = BACKLOG_BYTES_MAX, tls, log = silent }: WebSocketNetworkOptions = {}) {
    this.#backlogBytes = backlogBytes;
    this.#tls = tls;
    this.#log = log;
    this.#rejections = new RejectionLog(log, new NodeClock());
  }

  async listen(options: ListenOptions): Promise<Listener> {
    const address = parseListenAddress(options.url);
    const acceptor = address.secure ? this.#tls?.acceptor(options.isForPeers === true, options.http2) : undefined;
    if (address.secure && acceptor === undefined) throw noCertificate(options.url);
    const listener = new SocketListener(address, options, this.#backlogBytes, acceptor, this.#rejections);
    await listener.open(this.#log);
    return listener;
  }

  dial(url: string, options: DialOptions): Promise<Connection> {
    return dialWebSocket(url, options, this.#backlogBytes, this.#tls);
  }
}
