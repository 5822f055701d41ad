/** A banner that waits for the user's choice. */
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";

/** Calls `cancel` when the user presses Escape, wherever the focus is. */
export function useEscape(cancel: (() => void) | undefined): void {
  useLayoutEffect(() => {
    const onKeyDown = ({ key, isComposing }: KeyboardEvent): void => {
      // An open dialog and an input method use Escape themselves.
      if (key === "Escape" && !isComposing && document.querySelector("dialog[open]") === null) cancel?.();
    };
    addEventListener("keydown", onKeyDown);
    return () => removeEventListener("keydown", onKeyDown);
  }, [cancel]);
}

interface QuestionProps {
  /** Absent if each choice discards something. */
  readonly cancel?: () => void;
  readonly role?: "alert" | "status";
  readonly children: ComponentChildren;
}

/** It scrolls into view when it appears, and Escape closes it. */
export function Question({ cancel, role = "alert", children }: QuestionProps) {
  const banner = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => void banner.current!.scrollIntoView({ block: "nearest" }), []);
  useEscape(cancel);
  return (
    <div class="banner" role={role} ref={banner}>
      {children}
    </div>
  );
}
