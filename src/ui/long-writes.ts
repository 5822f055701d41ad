/**
 * Writes that take many requests, such as the deletion of a folder. They go on when their panel closes, and the browser
 * asks before it closes or reloads the tab, which would leave half of the work.
 */
import { useEffect, useState } from "preact/hooks";
import { messageOf } from "../base/errors.ts";

let running = 0;
const events = new EventTarget();

addEventListener("beforeunload", (event) => running > 0 && event.preventDefault());

/** The panel that has started a long write. */
interface Panel {
  /** Such as "The restore of list/". */
  readonly what: string;
  /** Aborts when the panel closes. An error then appears above all views. */
  readonly closed: AbortSignal;
}

export async function longWrite<T>(work: () => Promise<T>, panel?: Panel): Promise<T> {
  running += 1;
  events.dispatchEvent(new Event("change"));
  try {
    return await work();
  } catch (error) {
    if (panel?.closed.aborted) reportUnseen(`${panel.what} has stopped: ${messageOf(error)}`);
    throw error;
  } finally {
    running -= 1;
    events.dispatchEvent(new Event("change"));
  }
}

/** Shows above all views what a long write has left undone, because its panel is closed. */
export function reportUnseen(problem: string): void {
  events.dispatchEvent(new CustomEvent("problem", { detail: problem }));
}

export function useLongWrites() {
  const [isBusy, setBusy] = useState(false);
  const [problems, setProblems] = useState<readonly string[]>([]);
  useEffect(() => {
    const unmounted = new AbortController();
    const { signal } = unmounted;
    const add = (event: Event): void => setProblems((all) => [...all, (event as CustomEvent<string>).detail]);
    events.addEventListener("change", () => setBusy(running > 0), { signal });
    events.addEventListener("problem", add, { signal });
    return () => unmounted.abort();
  }, []);
  return { isBusy, problems, dismiss: (): void => setProblems([]) };
}
