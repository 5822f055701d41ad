/** Routing. All view state is in the URL, so that a colleague who opens the same URL sees the same thing. */
import { useEffect, useState } from "preact/hooks";

/** The view and its key, such as "keys" and "shop/price" for `#/keys/shop/price?at=7`. */
function place(): readonly [part: string, key: string] {
  const [, part = "", key = ""] = /^#\/(\w+)\/?([^?]*)/.exec(location.hash) ?? [];
  return [part, key];
}

export function usePlace(): readonly [part: string, key: string] {
  const [now, setNow] = useState(place);
  useEffect(() => {
    const changed = (): void => setNow(place());
    addEventListener("hashchange", changed);
    return () => removeEventListener("hashchange", changed);
  }, []);
  return now;
}

const choices = (): URLSearchParams => new URLSearchParams(location.hash.split("?")[1]);

/** A query parameter of the route, such as a revision. It is "" if absent. */
export function useChoice(name: string): readonly [string, (value: string) => void] {
  const choose = (value: string): void => {
    const all = choices();
    if (value === "") all.delete(name);
    else all.set(name, value);
    // Replace the history entry, so that "Back" leads to the previous key, not to the previous letter of a search.
    location.replace(`${location.hash.split("?")[0] || "#/"}${String(all) && `?${all}`}`);
  };
  return [choices().get(name) ?? "", choose];
}

/** Navigates to another key, and keeps the query parameters. */
export function goToKey(address: string): void {
  const all = String(choices());
  location.hash = `#/keys/${address}${all && `?${all}`}`;
}
