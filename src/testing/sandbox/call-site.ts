/** Places in the application's code, as stack traces name them. */
import { SourceMap } from "node:module";
import { isAbsolute, relative, resolve } from "node:path";
import { fileURLToPath } from "node:url";

/** Bundles have this name in stack traces, followed by their index in `sourceMaps`. */
const BUNDLE = "quorate-entry-";
const sourceMaps: (() => SourceMap | undefined)[] = [];

/** Returns the name for the code of a bundle, and a function that frees its source map. */
export function addSourceMap(json: string): readonly [name: string, free: () => void] {
  let parsed: SourceMap | undefined;
  const index = sourceMaps.push(() => (parsed ??= new SourceMap(JSON.parse(json)))) - 1;
  return [`${BUNDLE}${index}`, () => void (sourceMaps[index] = () => undefined)];
}

/** Replaces each place in a bundle with the place in the application's file. */
export function withOwnFiles(text: string): string {
  return text.replace(new RegExp(`${BUNDLE}(\\d+):(\\d+):(\\d+)`, "g"), (place, index, line, column) => {
    const entry = sourceMaps[index]?.()?.findEntry(line - 1, column - 1);
    if (entry === undefined || !("originalSource" in entry)) return place;
    return `${resolve(entry.originalSource)}:${entry.originalLine + 1}:${entry.originalColumn + 1}`;
  });
}

/** The files and lines of a stack trace, from the top. */
export function framesOf(stack: string): { readonly file: string; readonly line: string }[] {
  return [...withOwnFiles(stack).matchAll(/^\s+at (?:.*?\()?(?:async )?(.+?):(\d+):\d+\)?$/gm)].map(
    ([, file, line]) => ({
      file: file!.startsWith("file:") ? fileURLToPath(file!) : file!,
      line: line!,
    }),
  );
}

/** Where the application is starting a timer, such as "src/jobs.js:12". Undefined for the timers of Node's HTTP code. */
export function callSite(): string | undefined {
  const { stackTraceLimit } = Error;
  Error.stackTraceLimit = 30;
  const { stack = "" } = new Error();
  Error.stackTraceLimit = stackTraceLimit;
  const frames = framesOf(stack);
  const start = frames.findIndex(({ file }) => file === "node:internal/timers");
  const above = frames.slice(start).filter(({ file }) => !/^node:(internal|timers)/.test(file));
  if (start < 0 || !isAbsolute(above[0]?.file ?? "")) return undefined;
  // The frames after the first one of Node.js belong to whatever has run the event.
  const callers = frames.slice(frames.indexOf(above[0]!));
  const end = callers.findIndex(({ file }) => file.startsWith("node:"));
  const { file, line } =
    callers.slice(0, end < 0 ? undefined : end).find(({ file }) => !file.includes("node_modules")) ?? above[0]!;
  return `${relative(process.cwd(), file)}:${line}`;
}
