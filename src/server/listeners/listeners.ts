/** The client listeners. WebSockets, the web UI and etcd's clients share one port. */

import type { Clock } from "../../platform/clock.ts";
import { webSocketUrl } from "../../protocol/urls.ts";
import type { Network } from "../../transport/network.ts";
import { EtcdListener } from "../etcd/listener.ts";
import type { Service } from "../service.ts";
import { PeerClients, type PeerClientsOptions } from "./peer-clients.ts";
import { UiEndpoint, type UiOptions } from "./ui.ts";
import { ClientListener } from "./websocket.ts";

/** Without `listenClientUrl` the member serves only its own process. */
export interface ListenersOptions extends UiOptions, PeerClientsOptions {
  readonly clock: Clock;
  readonly network: Network;
  readonly etcdApi?: boolean | undefined;
}

export class Listeners {
  readonly #service: Service;
  readonly etcd: EtcdListener;
  readonly peerClients: PeerClients;
  readonly #options: ListenersOptions;
  #listener: ClientListener | undefined;
  /** The advertised client URL. Undefined if the member does not listen. */
  url: string | undefined;

  constructor(service: Service, options: ListenersOptions) {
    this.#service = service;
    this.etcd = new EtcdListener(service, options);
    this.peerClients = new PeerClients(service, options);
    this.#options = options;
  }

  /** The client addresses for the member list. Undefined until they are known. */
  get urls(): readonly string[] | undefined {
    if (this.#options.listenClientUrl === undefined) return [];
    return this.url === undefined ? undefined : [this.url];
  }

  async open(): Promise<void> {
    const { network, listenClientUrl: url, advertiseClientUrl, allowedOrigins = [], maxMessageBytes } = this.#options;
    if (this.#options.localSecret !== undefined) await this.peerClients.open();
    if (url === undefined) return;
    const service = this.#service;
    const uiEndpoint = new UiEndpoint(service, this.#options);
    this.#listener = new ClientListener(service, {
      network,
      url,
      isAdvertised: advertiseClientUrl === undefined,
      allowedOrigins,
      maxFrameBytes: maxMessageBytes,
      budget: this.#options.budget,
      http2: this.#options.etcdApi,
      grpcAdmission: () => this.etcd.grpcAdmission,
      uiEndpoint,
      onRequest: (exchange) => {
        if (!uiEndpoint.serve(exchange)) this.etcd.serve(exchange);
      },
    });
    const listening = await this.#listener.listen();
    this.url = webSocketUrl(advertiseClientUrl ?? listening);
  }

  async close(): Promise<void> {
    await Promise.all([this.peerClients.close(), this.#listener?.close()]);
  }
}
