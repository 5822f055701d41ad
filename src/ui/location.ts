/** What the page shows. All of it is in the address, so that a colleague who opens the same address sees the same. */
import { useEffect, useState } from "preact/hooks";

/** The part of the page and the key there, such as "keys" and "shop/price" for `#/keys/shop/price?at=7`. */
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

/** What else somebody has chosen, such as a revision. It is "" at first. */
export function useChoice(name: string): readonly [string, (value: string) => void] {
  const choose = (value: string): void => {
    const all = choices();
    if (value === "") all.delete(name);
    else all.set(name, value);
    // The button "Back" of the browser leads to the last key, and not to the last letter of a search.
    location.replace(`${location.hash.split("?")[0] || "#/"}${String(all) && `?${all}`}`);
  };
  return [choices().get(name) ?? "", choose];
}

/** Goes to another key. What else is chosen stays. */
export function goToKey(address: string): void {
  const all = String(choices());
  location.hash = `#/keys/${address}${all && `?${all}`}`;
}
