/** Parses and validates the header fields of an HTTP/2 request (RFC 9113, section 8). */
import { type Headers, isNumericName, noHeaders } from "../http-exchange.ts";
import { CONNECTION_HEADERS, type HeaderField } from "./hpack.ts";

export interface RequestHead {
  readonly method: string;
  readonly path: string;
  /** `host` has the `:authority`. */
  readonly headers: Headers;
  readonly contentLength: number | undefined;
}

/** Undefined if the request is malformed. */
export function requestHead(fields: readonly HeaderField[]): RequestHead | undefined {
  const headers = noHeaders();
  let method: string | undefined;
  let scheme: string | undefined;
  let path: string | undefined;
  let authority: string | undefined;
  let isPseudo = true;
  for (const { name, value, isValid } of fields) {
    if (!isValid) return undefined;
    if (name.startsWith(":")) {
      if (!isPseudo) return undefined;
      if (name === ":method" && method === undefined) method = value;
      else if (name === ":path" && path === undefined) path = value;
      else if (name === ":scheme" && scheme === undefined) scheme = value;
      else if (name === ":authority" && authority === undefined) authority = value;
      else return undefined;
      continue;
    }
    isPseudo = false;
    if (CONNECTION_HEADERS.has(name) || (name === "te" && value !== "trailers")) return undefined;
    if (isNumericName(name)) continue;
    const before = headers[name];
    headers[name] = before === undefined ? value : `${before}${name === "cookie" ? "; " : ", "}${value}`;
  }
  if (method === undefined || scheme === undefined || path === undefined || path === "") return undefined;
  if (authority !== undefined) {
    if (headers.host !== undefined && headers.host !== authority) return undefined;
    headers.host = authority;
  }
  const length = headers["content-length"];
  if (length !== undefined && !/^\d{1,15}$/.test(length)) return undefined;
  return { method, path, headers, contentLength: length === undefined ? undefined : Number(length) };
}

export function areTrailers(fields: readonly HeaderField[]): boolean {
  return fields.every(({ name, isValid }) => isValid && !name.startsWith(":") && !CONNECTION_HEADERS.has(name));
}
