/** The user's choices that outlast a reload. start.ts reads the theme before the first paint. */
import { useEffect, useState } from "preact/hooks";

function store(name: string, value: string): void {
  try {
    localStorage.setItem(name, value);
  } catch {
    // Local storage is unavailable.
  }
}

/** The web UI follows the system theme until the user chooses one here. */
export function toggleTheme(): void {
  const theme = document.documentElement.dataset.theme === "dark" ? "light" : "dark";
  document.documentElement.dataset.theme = theme;
  store("theme", theme);
}

function areValuesHidden(): boolean {
  try {
    return localStorage.getItem("values") === "hidden";
  } catch {
    return false;
  }
}

/** Whether all values are hidden, and a function that toggles this. It applies to all tabs, like a shared screen. */
export function useMask(): readonly [boolean, () => void] {
  const [isMasked, setMasked] = useState(areValuesHidden);
  useEffect(() => {
    const changed = ({ key }: StorageEvent): void => void (key === "values" && setMasked(areValuesHidden()));
    addEventListener("storage", changed);
    return () => removeEventListener("storage", changed);
  }, []);
  const toggle = (): void =>
    setMasked((was) => {
      store("values", was ? "shown" : "hidden");
      return !was;
    });
  return [isMasked, toggle];
}
