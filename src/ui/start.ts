/**
 * The bootstrap script: the only script that runs before the first paint. Afterwards it starts the other scripts one by
 * one, so that the browser is never blocked for long. A browser does not parse a script while its type is unknown.
 */
let theme: string | null = null;
try {
  theme = localStorage.getItem("theme");
} catch {
  // Local storage is unavailable.
}
const dark = matchMedia("(prefers-color-scheme: dark)").matches;
document.documentElement.dataset.theme = theme ?? (dark ? "dark" : "light");

function startNext(): void {
  const part = document.querySelector<HTMLScriptElement>("[type=later]");
  if (part === null) return;
  part.type = "";
  document.head.append(part);
  setTimeout(startNext);
}

document.addEventListener("DOMContentLoaded", () => {
  // The browser paints after this callback and before the timer.
  requestAnimationFrame(() => setTimeout(startNext));
});
