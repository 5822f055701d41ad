/**
 * The HTTP endpoints for health and metrics: `/health`, `/livez`, `/readyz`, `/metrics` and `/version`, as in etcd
 * (etcd-semantics 12.4 to 12.6). They need no authentication, and expose no keys.
 */

import { messageOf } from "../../base/errors.ts";
import { VERSION } from "../../base/version.ts";
import { ETCD_CLUSTER_VERSION, ETCD_VERSION } from "../../protocol/etcd/version.ts";
import { SYSTEM_USER } from "../../protocol/identity.ts";
import { APPLY_LAG_MS_MAX } from "../../protocol/readiness.ts";
import {
  type HttpExchange,
  type HttpResponse,
  sendResponse,
  serveReads,
  textResponse,
} from "../../transport/http-exchange.ts";
import { headCost, REQUEST_OVERHEAD } from "../../transport/memory-costs.ts";
import type { Service } from "../service.ts";

const TEXT = "text/plain; charset=utf-8";
const JSON_TYPE = "application/json";
/** How long `/health` waits for a leader, because a member that has just started does not know one yet. */
const LEADER_WAIT_MS = 500;

/** The active alarms, in upper case as in etcd's responses. */
const alarmsOf = (service: Service): readonly string[] => service.alarms().map(({ alarm }) => alarm.toUpperCase());

async function read(service: Service, serializable: boolean, timeoutMs = service.requestTimeoutMs): Promise<void> {
  const { applyLagMs } = service;
  // The read would wait for its whole timeout. A health probe times out long before that, and would never see the reason.
  if (!serializable && applyLagMs > APPLY_LAG_MS_MAX) {
    throw new Error(`applying is stalled: a committed entry has waited for ${Math.round(applyLagMs / 1_000)} s`);
  }
  const key = Uint8Array.of(0);
  await service.handle({ kind: "range", key, limit: 1, keysOnly: true, serializable }, { timeoutMs }, SYSTEM_USER);
  // After the read, because its errors say more.
  if (!serializable && service.isUnavailable) throw new Error("this replica serves no clients now");
}

/**
 * Any client may scrape `/metrics`, and rendering takes milliseconds. So scrapes this close together share one
 * rendering.
 */
const MIN_RENDER_INTERVAL_MS = 20;
/** The memory that one of these requests takes while it waits. */
const HTTP_REQUEST_COST = 4 * REQUEST_OVERHEAD;

export class HealthEndpoints {
  readonly #service: Service;
  readonly #counts: { healthy: number; unhealthy: number };
  /** Scrapes that wait for the next rendering of the metrics. */
  #scrapes: ((response: Promise<HttpResponse>) => void)[] = [];
  #isRendering = false;
  #nextRenderAt = 0;

  /** `counts`: how often `/health` found the member healthy or unhealthy. */
  constructor(service: Service, counts: { healthy: number; unhealthy: number }) {
    this.#service = service;
    this.#counts = counts;
  }

  serve(exchange: HttpExchange): void {
    const { account } = exchange;
    const cost = HTTP_REQUEST_COST + headCost(exchange.request);
    if (!account.hasCapacity(cost)) {
      sendResponse(exchange, textResponse(429, "too many requests\n"));
      return;
    }
    serveReads(exchange, async (path) => {
      // A health probe may wait for a leader long after its caller has disconnected.
      account.hold(cost);
      try {
        const response = await (/^\/metrics(\?|$)/.test(path) ? this.#metrics() : healthResponse(path, this.#service));
        if (/^\/health(\?|$)/.test(path)) this.#counts[response.status === 200 ? "healthy" : "unhealthy"] += 1;
        return response;
      } finally {
        account.hold(-cost);
      }
    });
  }

  /** The metrics are never older than the request. */
  #metrics(): Promise<HttpResponse> {
    return new Promise((resolve) => {
      this.#scrapes.push(resolve);
      if (!this.#isRendering) void this.#render();
    });
  }

  async #render(): Promise<void> {
    const { clock } = this.#service;
    this.#isRendering = true;
    while (this.#scrapes.length > 0) {
      const waitMs = this.#nextRenderAt - clock.now();
      if (waitMs > 0) await new Promise<void>((resolve) => clock.after(waitMs, resolve));
      const scrapes = this.#scrapes;
      this.#scrapes = [];
      const startedAt = clock.now();
      const response = healthResponse("/metrics", this.#service);
      await response.catch(() => {});
      // With many watchers, rendering takes longer. Then the pause is longer too.
      this.#nextRenderAt =
        clock.now() + Math.min(1_000, Math.max(MIN_RENDER_INTERVAL_MS, 9 * (clock.now() - startedAt)));
      for (const [i, resolve] of scrapes.entries()) {
        resolve(response);
        // Yield regularly, because each response makes its own copy of the body.
        if (i % 16 === 15) await new Promise<void>((next) => clock.defer(next));
      }
    }
    this.#isRendering = false;
  }
}

/** Decodes only the escapes of ASCII characters, which are all that the health probes need. */
export function parametersOf(query: string): URLSearchParams {
  return new URLSearchParams(query.replaceAll(/%(?![0-7][\da-f])/gi, "%25"));
}

export async function healthResponse(path: string, service: Service): Promise<HttpResponse> {
  const [route = "", query = ""] = path.split("?", 2);
  const parameters = parametersOf(query);
  if (route === "/health") return health(parameters, service);
  if (route === "/metrics")
    return { status: 200, contentType: "text/plain; version=0.0.4; charset=utf-8", body: await service.metricsText() };
  if (route === "/version") {
    // etcd's clients use these versions for feature detection.
    const release = { etcdserver: ETCD_VERSION, etcdcluster: ETCD_CLUSTER_VERSION, storage: ETCD_CLUSTER_VERSION };
    return { status: 200, contentType: JSON_TYPE, body: JSON.stringify({ ...release, quorate: VERSION }) };
  }
  const probe = /^\/(livez|readyz)(?:\/([a-z_]+))?$/.exec(route);
  if (probe === null) return { status: 404, contentType: TEXT, body: "404 page not found\n" };
  return probeResponse(probe[1] === "readyz", probe[2], parameters, service);
}

async function health(parameters: URLSearchParams, service: Service): Promise<HttpResponse> {
  const serializable = parameters.get("serializable") === "true";
  const excluded = new Set(parameters.getAll("exclude"));
  const alarm = alarmsOf(service).find((name) => !excluded.has(name));
  let reason = alarm === undefined ? "" : `ALARM ${alarm}`;
  if (reason === "") {
    const isLed = serializable || service.leader().member !== undefined;
    try {
      await read(service, serializable, isLed ? undefined : LEADER_WAIT_MS);
    } catch (error) {
      reason = isLed ? `RANGE ERROR:${messageOf(error)}` : "RAFT NO LEADER";
    }
  }
  if (reason !== "")
    return { status: 503, contentType: TEXT, body: `${JSON.stringify({ health: "false", reason })}\n` };
  return { status: 200, contentType: JSON_TYPE, body: JSON.stringify({ health: "true", reason }) };
}

async function probeResponse(
  ready: boolean,
  only: string | undefined,
  parameters: URLSearchParams,
  service: Service,
): Promise<HttpResponse> {
  const all = new Map([["serializable_read", () => read(service, true)]]);
  if (ready) {
    all.set("data_corruption", async () => {
      if (alarmsOf(service).includes("CORRUPT")) throw new Error("alarm activated: CORRUPT");
      if (service.hasStateHashMismatch) throw new Error("the state hash differs from that of a quorum");
    });
    all.set("linearizable_read", () => read(service, false));
    all.set("non_learner", async () => {
      if (service.isRestrictedLearner) throw new Error("not supported for learner");
    });
  }
  if (only !== undefined && !all.has(only)) return { status: 404, contentType: TEXT, body: "404 page not found\n" };
  const excluded = new Set(parameters.getAll("exclude"));
  let failed = false;
  let lines = "";
  for (const [name, probe] of all) {
    if ((only !== undefined && name !== only) || excluded.has(name)) continue;
    try {
      await probe();
      lines += `[+]${name} ok\n`;
    } catch (error) {
      failed = true;
      lines += `[-]${name} failed: ${messageOf(error)}\n`;
    }
  }
  if (failed) return { status: 503, contentType: TEXT, body: `${lines}\n` };
  return { status: 200, contentType: TEXT, body: parameters.has("verbose") ? `${lines}ok\n` : "ok\n" };
}
