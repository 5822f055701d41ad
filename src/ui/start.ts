/**
 * The bootstrap script: the only script that runs before the first paint. Afterwards it starts the web UI's script. A
 * browser does not parse a script while its type is unknown.
 */
let theme: string | null = null;
try {
  theme = localStorage.getItem("theme");
} catch {
  // Local storage is unavailable.
}
const dark = matchMedia("(prefers-color-scheme: dark)").matches;
document.documentElement.dataset.theme = theme ?? (dark ? "dark" : "light");

function startMain(): void {
  const script = document.querySelector<HTMLScriptElement>("[type=later]")!;
  script.type = "";
  document.head.append(script);
}

document.addEventListener("DOMContentLoaded", () => {
  // The browser paints after this callback and before the timer.
  requestAnimationFrame(() => setTimeout(startMain));
});
