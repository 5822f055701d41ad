/**
 * Keeps foreign web pages away from a member that a user's browser can reach (docs/internals/design/code.md#web-ui).
 */
import type { IncomingMessage } from "node:http";
import type { HttpRequest } from "../http-exchange.ts";
import type { ListenOptions } from "../network.ts";

/** Load balancers request these paths under any host name. The responses contain no metrics. */
const PROBE_PATHS = /^\/(health|livez|readyz|version)\b/;
const ADVERTISE =
  "use the member's IP address, put the host name in its --advertise-client-urls, or let a proxy send `Host: localhost`";

export interface Forbidden {
  /** What is not allowed, for the log. */
  readonly what: string;
  /** For the caller. */
  readonly reason: string;
}

const foreignOrigin = (origin: unknown): Forbidden => ({
  what: `the origin ${origin}`,
  reason: "this origin is not allowed",
});

/** The checks return undefined for a request that is allowed. */
export class OriginPolicy {
  readonly #options: ListenOptions;
  readonly #secure: boolean;

  constructor(options: ListenOptions, secure: boolean) {
    this.#options = options;
    this.#secure = secure;
  }

  checkUpgrade({ url: path = "", headers }: IncomingMessage): Forbidden | undefined {
    // Browsers always send the page's origin. In version 8 of the protocol, the header has another name.
    const origin = (headers.origin ?? headers["sec-websocket-origin"])?.toString();
    const verdict = this.#options.checkUiRequest?.({ path, origin, host: headers.host, secure: this.#secure });
    return (verdict ?? this.#isAllowedOrigin(origin)) === true ? undefined : foreignOrigin(origin);
  }

  checkRequest(request: HttpRequest): Forbidden | undefined {
    const { origin, host } = request.headers;
    const verdict = this.#options.checkUiRequest?.({ path: request.path, origin, host, secure: this.#secure });
    if (verdict === true) return undefined;
    if (verdict !== undefined) return { what: `the HTTP request for ${host}`, reason: verdict };
    if (!this.#isAllowedOrigin(origin)) return foreignOrigin(origin);
    if (this.#isAllowedHost(request)) return undefined;
    return { what: `the host name ${host}`, reason: `this host name is not allowed: ${ADVERTISE}` };
  }

  #isAllowedOrigin(origin: string | undefined): boolean {
    return origin === undefined || this.#options.allowedOrigins.includes(origin);
  }

  /**
   * A web page may point its own host name at this member and read from it (DNS rebinding). So the `Host` header of a
   * read without TLS must name the member. Applications may omit the header, but browsers always send it.
   *
   * Other requests need no such check. With a write, the browser sends the page's `Origin`. Under TLS, the browser
   * rejects the member's certificate, because it does not name the page's host. Browsers use HTTP/2 only with TLS.
   */
  #isAllowedHost({ version, method, path, headers }: HttpRequest): boolean {
    const isRead = method === "GET" || method === "HEAD";
    if (this.#secure || version !== "1.1" || !isRead || PROBE_PATHS.test(path)) return true;
    return headers.host === undefined || this.#options.isOurHost?.(headers.host) !== false;
  }
}
