/** The fixed windows of a rate limit's key, and their stored format (docs/internals/file-format.md). */
import { decodeUtf8, encodeUtf8 } from "../../base/bytes.ts";
import { malformedRequest } from "../../base/errors.ts";
import { isObject } from "../../base/validate.ts";
import { parsedOrUndefined } from "../json.ts";
import type { StateFormat } from "./shared-update.ts";

const VERSION = 2;
/** A computed `windowMs` opens a window with each call. Without this limit, it would silently deny nothing. */
const WINDOWS_MAX = 8;

interface Window {
  readonly used: number;
  /** The end of the window, in Unix milliseconds. */
  readonly until: number;
  /** A value without a version does not say how long its window is. */
  readonly windowMs?: number | undefined;
}

export interface Windows {
  readonly windows: readonly Window[];
  /** Set if the next write must grant a lease. Other writes keep the key's, because etcd keeps each lease for its whole TTL. */
  readonly ttl?: number | undefined;
}

export const WINDOWS: StateFormat<Windows> = {
  name: "rateLimit",
  invalid: "it is no window of rateLimit",
  decode(value) {
    if (value === undefined) return { windows: [] };
    const fields = parsedOrUndefined(decodeUtf8(value));
    if (isObject(fields) && (fields.version === undefined || fields.version === VERSION)) {
      const windows = [fields, fields.others ?? []].flat();
      if (windows.every(isWindow))
        return { windows: windows.map(({ used, until, windowMs }) => ({ used, until, windowMs })) };
    }
    return undefined;
  },
  encode({ windows: [first, ...others], ttl }) {
    const value = encodeUtf8(JSON.stringify({ version: VERSION, ...first, ...(others.length > 0 && { others }) }));
    return { value, ttl, ignoreLease: ttl === undefined };
  },
};

function isWindow(value: unknown): value is Window {
  return isObject(value) && [value.used, value.until, value.windowMs ?? 0].every(Number.isSafeInteger);
}

/** The open window of this length, if there is one. */
export function openWindow({ windows }: Windows, windowMs: number, now: number): Window | undefined {
  const open = windows.filter(({ until }) => now < until);
  return (
    open.find((window) => window.windowMs === windowMs) ??
    // A window of unknown length counts, unless it must be that of a longer limit. The factor allows for clock skew.
    open.find((window) => window.windowMs === undefined && window.until - now <= 2 * windowMs)
  );
}

export function withoutWindow(stored: Windows, ended: Window | undefined): Windows {
  return { ...stored, windows: stored.windows.filter((window) => window !== ended) };
}

/** Adds `cost` to the window of this length, which it opens if necessary. Throws `INVALID_REQUEST` if too many are open. */
export function withCost(stored: Windows, cost: number, windowMs: number, now: number): Windows {
  const open = openWindow(stored, windowMs, now);
  const others = stored.windows.filter((window) => window !== open && now < window.until);
  const { used, until } = open ?? { used: 0, until: now + windowMs };
  if (open === undefined && others.length >= WINDOWS_MAX) {
    throw malformedRequest(
      `a key of rateLimit has at most ${WINDOWS_MAX} open windows, one for each windowMs. For a limit that ends at a ` +
        "fixed time, keep windowMs constant, and put the date into the key",
    );
  }
  // The lease of a shorter window is too short, even if a clock that is ahead has given that window a later end.
  const isCovered =
    open !== undefined || others.some((other) => other.until >= until && (other.windowMs ?? Infinity) > windowMs);
  return {
    windows: [{ used: used + cost, until, windowMs }, ...others],
    ttl: isCovered ? stored.ttl : Math.ceil(windowMs / 1_000) + 1,
  };
}
