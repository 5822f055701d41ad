/**
 * The listener for the etcd v3 API: routes to gRPC, the JSON gateway under `/v3/`, and the health and metrics endpoints
 * of http.ts.
 */

import type { Clock } from "../../platform/clock.ts";
import type { HttpExchange } from "../../transport/http-exchange.ts";
import type { GrpcAdmission } from "../../transport/network.ts";
import type { Service } from "../service.ts";
import { Gateway } from "./gateway.ts";
import { GrpcListener } from "./grpc-server.ts";
import { HealthEndpoints } from "./http.ts";
import { Meter } from "./metrics-interceptor.ts";
import { streamHandlers } from "./streams.ts";
import { unaryHandlers } from "./unary.ts";
import { watchHandler } from "./watch.ts";

export interface EtcdListenerOptions {
  readonly clock: Clock;
  /** The size limit for one message from a client, in bytes. */
  readonly maxMessageBytes: number;
  /** If false, only the endpoints of http.ts are served. Default: true. */
  readonly etcdApi?: boolean | undefined;
}

export class EtcdListener {
  readonly meter: Meter;
  readonly #service: Service;
  readonly #healthEndpoints: HealthEndpoints;
  readonly #isApiOn: boolean;
  readonly #grpc: GrpcListener;
  readonly #gateway: Gateway;

  constructor(service: Service, { clock, maxMessageBytes, etcdApi = true }: EtcdListenerOptions) {
    const meter = new Meter(clock);
    this.meter = meter;
    this.#service = service;
    this.#healthEndpoints = new HealthEndpoints(service, meter);
    this.#isApiOn = etcdApi;
    const all = [...unaryHandlers(service), ...streamHandlers(service), watchHandler(service)];
    const handlers = all.map((handler) => meter.instrument(handler));
    this.#grpc = new GrpcListener({ service, handlers, meter, maxMessageBytes });
    this.#gateway = new Gateway({ service, handlers, maxMessageBytes });
  }

  /**
   * Go's client waits for a connection as long as its call allows, but retries a rejected call only 100 times. So a replica
   * that cannot serve keeps it waiting (docs/internals/design/code.md#http2).
   */
  get grpcAdmission(): GrpcAdmission {
    if (!this.#service.isUnavailable) return "accept";
    // The state of a removed or sealed member may be the last copy, so `Snapshot` must get through.
    return this.#service.bootstrapped === undefined ? "delay" : "refuse";
  }

  serve(exchange: HttpExchange): void {
    const { headers, path } = exchange.request;
    if (!this.#isApiOn) this.#healthEndpoints.serve(exchange);
    else if (headers["content-type"]?.startsWith("application/grpc") === true) this.#grpc.serve(exchange);
    else if (Gateway.isFor(path)) this.#gateway.serve(exchange);
    else this.#healthEndpoints.serve(exchange);
  }
}
