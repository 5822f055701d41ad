/** Routing. All view state is in the URL, so that a colleague who opens the same URL sees the same thing. */
import { useLayoutEffect, useState } from "preact/hooks";

/** The view and its key, such as "keys" and "shop/price" for `#/keys/shop/price?at=7`. */
function currentRoute(): readonly [part: string, key: string] {
  const [, part = "", key = ""] = /^#\/(\w+)\/?([^?]*)/.exec(location.hash) ?? [];
  return [part, key];
}

export function useRoute(): readonly [part: string, key: string] {
  const [now, setNow] = useState(currentRoute);
  // At once, so that no change is missed until the first paint.
  useLayoutEffect(() => {
    const changed = (): void => setNow(currentRoute());
    addEventListener("hashchange", changed);
    return () => removeEventListener("hashchange", changed);
  }, []);
  return now;
}

const queryParams = (): URLSearchParams => new URLSearchParams(location.hash.split("?")[1]);

/** A query parameter of the route, such as a revision. It is "" if absent. */
export function useQueryParam(name: string): readonly [string, (value: string) => void] {
  const choose = (value: string): void => {
    const all = queryParams();
    if (value === "") all.delete(name);
    else all.set(name, value);
    // Replace the history entry, so that "Back" leads to the previous key, not to the previous letter of a search.
    location.replace(`${location.hash.split("?")[0] || "#/"}${String(all) && `?${all}`}`);
  };
  return [queryParams().get(name) ?? "", choose];
}

/** The revision or the time in a query parameter. `undefined` if it is absent, or no positive integer. */
export function integerOf(param: string): number | undefined {
  const number = Number(param);
  return Number.isSafeInteger(number) && number > 0 ? number : undefined;
}

/** The URL fragment of a view, with the parameters that have a value. */
export function linkTo(path: string, params: Readonly<Record<string, string | undefined>> = {}): string {
  const query = String(
    new URLSearchParams(Object.entries(params).flatMap(([name, value]) => (value ? [[name, value]] : []))),
  );
  return `#/${path}${query && `?${query}`}`;
}

/** Navigates to another key, and keeps the query parameters. */
export function goToKey(address: string): void {
  const all = String(queryParams());
  location.hash = `#/keys/${address}${all && `?${all}`}`;
}
