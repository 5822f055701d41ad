/** "Back" and "Forward" return to the place in a list. The browser would scroll too early, before the list has loaded. */

/** The view has this long to load. */
const LOAD_MS = 10_000;

/** Call it before any other listener for `hashchange` is added, because those replace the view. */
export function restoreScrollPositions(): void {
  history.scrollRestoration = "manual";
  /** By the id in the state of each history entry. */
  const positions = new Map<unknown, number>();
  let entry: unknown;
  /** The position that the view keeps while it grows. */
  let wanted: number | undefined;
  let timer: ReturnType<typeof setTimeout>;
  const scroll = (): void => void (wanted !== undefined && scrollTo(0, wanted));
  const stop = (): void => {
    wanted = undefined;
  };
  const enter = (): void => {
    positions.set(entry, wanted ?? scrollY);
    entry = history.state ?? Math.random();
    wanted = positions.get(entry);
    scroll();
    clearTimeout(timer);
    timer = setTimeout(stop, LOAD_MS);
    history.replaceState(entry, "");
  };
  enter();
  addEventListener("hashchange", enter);
  new ResizeObserver(scroll).observe(document.body);
  for (const type of ["wheel", "pointerdown", "keydown"]) addEventListener(type, stop, { passive: true });
}
