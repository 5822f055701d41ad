/**
 * Serves the member's web UI at `/ui/`. Any other site in the same browser can send requests here too. So this file
 * decides which origins and hosts may use the web UI, and what its requests may do. All requests of the web UI go to
 * paths below `/ui/`, so a proxy can forward only these paths.
 */
import { decodeUtf8 } from "../../base/bytes.ts";
import { StoreError } from "../../base/errors.ts";
import { VERSION } from "../../base/version.ts";
import type { UiFile } from "../../platform/world.ts";
import type { Identity } from "../../protocol/identity.ts";
import { ruleOf, UI_MODES, type UiMode } from "../../protocol/request-table.ts";
import type { Request } from "../../protocol/requests.ts";
import { isLoopback, parseAddress } from "../../transport/address.ts";
import { type HttpExchange, sendResponse, textResponse } from "../../transport/http-exchange.ts";
import type { BrowserRequest } from "../../transport/network.ts";
import type { Service } from "../service.ts";

export interface UiOptions {
  /** Default: "edit" if the member listens on a loopback address, else "read". */
  readonly ui?: UiMode | undefined;
  readonly loadUi?: (() => Promise<UiFile | undefined>) | undefined;
  readonly listenClientUrl?: string | undefined;
  readonly advertiseClientUrl?: string | undefined;
  readonly allowedOrigins?: readonly string[] | undefined;
  /** The web UI shows a real etcd, which reports less than quorate. */
  readonly isEtcd?: boolean | undefined;
  /** The user who authenticated before the web UI was opened. */
  readonly user?: string | undefined;
  /** Every request for another path is rejected, also one that is not for the web UI. Default: all paths are allowed. */
  readonly isAllowedPath?: ((path: string) => boolean) | undefined;
  /** For the commands that the web UI shows, if its own address is not that of a member. */
  readonly endpoints?: readonly string[] | undefined;
}

/**
 * A proxy may check the decoded path, but forward the encoded one. So decode the path here too, and match `ui` anywhere
 * in it.
 */
function isUiPath(path: string): boolean {
  // A fast path for the calls of etcd's clients, which pass through here too.
  if (!/ui|%/i.test(path)) return false;
  const [route = ""] = path.split("?", 1);
  try {
    return /(^|[\\/])ui([\\/]|$)/i.test(decodeURIComponent(route));
  } catch {
    return true;
  }
}

/** The part of a member that `UiEndpoint` uses. */
export type UiHost = Pick<Service, "members" | "userName" | "log">;

export class UiEndpoint {
  readonly #service: UiHost;
  readonly #options: UiOptions;
  readonly #mode: UiMode;
  #file: Promise<UiFile | undefined> | undefined;

  constructor(service: UiHost, options: UiOptions) {
    this.#service = service;
    this.#options = options;
    const { listenClientUrl } = options;
    const isOpen = listenClientUrl !== undefined && !isLoopback(parseAddress(listenClientUrl).host);
    this.#mode = options.ui ?? (isOpen ? "read" : "edit");
  }

  /**
   * The same-origin check: the origin must equal the address to which the browser sent the request. This rejects
   * requests from untrusted sites. But an attacker can point their own host name at this member (DNS rebinding). So the
   * host name must also be known here.
   */
  readonly checkOrigin = ({ path, origin, host = "", secure }: BrowserRequest): string | true | undefined => {
    if (this.#options.isAllowedPath?.(path) === false) return "open the address that `quorate ui` has printed";
    if (!isUiPath(path)) return undefined;
    if (this.#mode === "off") return "this member serves no web UI";
    const { allowedOrigins = [] } = this.#options;
    if (origin !== undefined && allowedOrigins.includes(origin)) return true;
    if (origin !== undefined && origin !== `${secure ? "https" : "http"}://${host}`)
      return "this origin is not allowed";
    return this.isOurHost(host) || "this host name is not allowed: list its origin in the member's allowed origins";
  };

  /** Whether a `Host` header names this member. After DNS rebinding, the header has the attacker's host name. */
  readonly isOurHost = (host: string): boolean => {
    const name = host.replace(/:\d*$/, "").toLowerCase();
    // DNS cannot rebind these names. Browsers parse a name that ends in a number as an IPv4 address.
    if (/^(\d+(\.\d+){3}|\[.*\]|localhost)$/.test(name)) return true;
    const { advertiseClientUrl, listenClientUrl, allowedOrigins = [] } = this.#options;
    const urls = this.#service.members().flatMap(({ clientUrls }) => clientUrls);
    return [...urls, advertiseClientUrl, listenClientUrl, ...allowedOrigins].some((url) => url && hostOf(url) === name);
  };

  /** Returns false if the request is not for the web UI. */
  serve(exchange: HttpExchange): boolean {
    const { path, method } = exchange.request;
    if (!isUiPath(path)) return false;
    const [route = ""] = path.split("?", 1);
    if (method !== "GET" && method !== "HEAD") {
      sendResponse(exchange, textResponse(405, "method not allowed\n"), { allow: "GET, HEAD" });
    } else if (route.endsWith("/ui")) {
      // A relative redirect, because a proxy may have stripped a prefix of the path.
      sendResponse(exchange, textResponse(308, ""), { location: "ui/" });
    } else if (!route.endsWith("/ui/")) {
      sendResponse(exchange, textResponse(404, "not found\n"));
    } else {
      this.#file ??= this.#options.loadUi?.() ?? Promise.resolve(undefined);
      void this.#file.then((file) => sendUiFile(exchange, file, this.#mode, this.#options));
    }
    return true;
  }

  /**
   * Returns the permission check for requests from the web UI, or `undefined` if the connection does not come from it.
   */
  guard(connection: { readonly path?: string | undefined; readonly remote: string }): UiGuard | undefined {
    if (connection.path === undefined || !isUiPath(connection.path)) return undefined;
    return (request, identity, isAuthenticated = true) => {
      const requiredMode = request === "watch" ? "read" : ruleOf(request, "ui");
      if (requiredMode === "never" || UI_MODES.indexOf(requiredMode) > UI_MODES.indexOf(this.#mode)) {
        const message = `quorate: the web UI may not do this: the member's option "ui" is "${this.#mode}"`;
        throw new StoreError("PERMISSION_DENIED", { message });
      }
      // An unauthenticated caller changes nothing, and must not flood the log.
      if (request === "watch" || requiredMode !== "edit" || !isAuthenticated) return;
      const { kind } = request;
      const user = this.#service.userName(identity);
      this.#service.log.info(
        { remote: connection.remote, user, kind, keys: keysOf(request) },
        "change made through the web UI",
      );
    };
  }
}

/** Throws `PERMISSION_DENIED`. */
export type UiGuard = (request: Request | "watch", identity: Identity, isAuthenticated?: boolean) => void;

function sendUiFile(exchange: HttpExchange, file: UiFile | undefined, mode: UiMode, options: UiOptions): void {
  if (file === undefined) {
    sendResponse(exchange, textResponse(404, "this build of quorate has no web UI\n"));
    return;
  }
  // Browsers accept gzip, but `curl` without `--compressed` does not.
  const isCompressed = /\bgzip\b(?!\s*;\s*q=0(\.0*)?\s*(,|$))/i.test(exchange.request.headers["accept-encoding"] ?? "");
  const html = isCompressed ? file.gzip : file.html;
  exchange.respond(200, {
    "content-type": "text/html; charset=utf-8",
    ...(isCompressed ? { "content-encoding": "gzip" } : {}),
    vary: "accept-encoding",
    "quorate-ui": mode,
    "quorate-version": VERSION,
    ...(options.isEtcd === true ? { "quorate-store": "etcd" } : {}),
    ...(options.user === undefined ? {} : { "quorate-user": encodeURIComponent(options.user) }),
    ...(options.endpoints === undefined ? {} : { "quorate-endpoints": encodeURIComponent(options.endpoints.join()) }),
    "content-length": String(html.length),
    "content-security-policy": `default-src 'none'; ${file.policy}; img-src data:; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'`,
    "cache-control": "no-cache",
    "cross-origin-opener-policy": "same-origin",
    "cross-origin-resource-policy": "same-origin",
    "referrer-policy": "no-referrer",
    "x-content-type-options": "nosniff",
    "x-frame-options": "DENY",
  });
  if (exchange.request.method !== "HEAD") exchange.write(html);
  exchange.end();
}

function hostOf(url: string): string | undefined {
  return URL.canParse(url) ? new URL(url).hostname : undefined;
}

/** Returns only a few keys, because a transaction may have many. */
function keysOf(request: Request): readonly string[] {
  if (request.kind === "txn") return [...request.success, ...request.failure].flatMap(keysOf).slice(0, 8);
  return "key" in request ? [decodeUtf8(request.key)] : [];
}
