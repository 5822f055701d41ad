/**
 * The only script that runs before the first picture. Afterwards it starts the rest of the page, one part after the
 * other, so that the browser is never busy for long. A browser does not read a script while its type is unknown.
 */
let theme: string | null = null;
try {
  theme = localStorage.getItem("theme");
} catch {
  // The browser keeps nothing for this page.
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
