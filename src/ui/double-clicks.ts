/**
 * Many people double-click buttons. The first click often moves or replaces its button, so the second one would press a
 * button that the user has not seen.
 */

/** The usual limits of a double click. Touch screens do not always count taps in `detail`. */
const [DOUBLE_CLICK_MS, DOUBLE_CLICK_PIXELS] = [500, 4];

/** Drops the second click of a double click if it hits another button than the first one. */
export function guardAgainstDoubleClicks(): void {
  let first: { readonly button: Element | null; readonly text: string | null | undefined } | undefined;
  let last: MouseEvent | undefined;
  const onClick = (event: MouseEvent): void => {
    // The keyboard follows the focus, not a position.
    if (event.detail === 0) return;
    const isRepeat =
      last !== undefined &&
      (event.detail > 1 ||
        (event.timeStamp - last.timeStamp < DOUBLE_CLICK_MS &&
          Math.hypot(event.clientX - last.clientX, event.clientY - last.clientY) <= DOUBLE_CLICK_PIXELS));
    last = event;
    const button = (event.target as Element).closest("button");
    if (!isRepeat) first = { button, text: button?.textContent };
    else if (button !== null && (button !== first!.button || button.textContent !== first!.text)) {
      event.preventDefault();
      event.stopPropagation();
    }
  };
  addEventListener("click", onClick, { capture: true });
}
