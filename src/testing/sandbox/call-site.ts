/** Places in the application's code, as stack traces name them. */
import { SourceMap } from "node:module";
import { basename, dirname, isAbsolute, join, relative, resolve } from "node:path";
import { fileURLToPath } from "node:url";

/** The source map of each bundle that is in use, by the bundle's file name. */
const sourceMaps = new Map<string, () => SourceMap>();
let bundles = 0;

/**
 * Returns the file name for the bundle of an entry file, and a function that frees its source map. The file does not
 * exist. Its name is beside the entry file, because libraries such as pino look for packages beside their caller.
 */
export function addSourceMap(entry: string, json: string): readonly [name: string, free: () => void] {
  const name = join(dirname(entry), `quorate-entry-${bundles++}`);
  let parsed: SourceMap | undefined;
  sourceMaps.set(name, () => (parsed ??= new SourceMap(JSON.parse(json))));
  return [name, () => void sourceMaps.delete(name)];
}

/** Replaces each place in a bundle with the place in the application's file. */
export function withOwnFiles(text: string): string {
  let result = text;
  for (const [name, sourceMap] of sourceMaps) {
    if (!result.includes(basename(name))) continue;
    // A bundle that `eval` runs has only the last part of its name.
    const names = [name, basename(name)].map((each) => each.replace(/\W/g, "\\$&"));
    result = result.replace(new RegExp(`(?:${names.join("|")}):(\\d+):(\\d+)`, "g"), (place, line, column) => {
      const entry = sourceMap().findEntry(line - 1, column - 1);
      if (!("originalSource" in entry)) return place;
      return `${resolve(entry.originalSource)}:${entry.originalLine + 1}:${entry.originalColumn + 1}`;
    });
  }
  return result;
}

interface Frame {
  /** The name of the function, if it has one. */
  readonly name: string | undefined;
  readonly file: string;
  readonly line: string;
}

/** The frames of a stack trace, from the top. */
export function framesOf(stack: string): Frame[] {
  return [...withOwnFiles(stack).matchAll(/^\s+at (?:(.*?) ?\()?(?:async )?(.+?):(\d+):\d+\)?$/gm)].map(
    ([, name, file, line]) => ({ name, file: file!.startsWith("file:") ? fileURLToPath(file!) : file!, line: line! }),
  );
}

function currentFrames(): Frame[] {
  const { stackTraceLimit } = Error;
  Error.stackTraceLimit = 30;
  const { stack = "" } = new Error();
  Error.stackTraceLimit = stackTraceLimit;
  return framesOf(stack);
}

const isNodes = ({ file }: Frame): boolean => file.startsWith("node:");

/** The place of the first of these frames. If a library is calling, the place where the application has called it. */
function placeOf(callers: readonly Frame[]): string {
  // The frames after the first one of Node.js belong to whatever has run the event.
  const end = callers.findIndex(isNodes);
  const { file, line } =
    callers.slice(0, end < 0 ? undefined : end).find(({ file }) => !file.includes("node_modules")) ?? callers[0]!;
  return `${relative(process.cwd(), file)}:${line}`;
}

/** In an async hook: the function of Node.js that the application is calling, such as "scrypt at src/login.js:12". */
export function nodeCall(): string | undefined {
  const all = currentFrames();
  const frames = all.slice(all.findIndex(({ file }) => file === "node:internal/async_hooks"));
  const caller = frames.findIndex((frame) => !isNodes(frame));
  // A wrapper has a name such as "Object.asyncBufferWrapper [as gzip]".
  const name = frames
    .slice(0, caller < 0 ? undefined : caller)
    .findLast(({ name }) => name !== undefined)
    ?.name?.replace(/^.*\[as (.*)\]$|^Object\./, "$1");
  return name === undefined || caller < 0 ? undefined : `${name} at ${placeOf(frames.slice(caller))}`;
}

/** Where the application is starting a timer, such as "src/jobs.js:12". Undefined for the timers of Node's HTTP code. */
export function callSite(): string | undefined {
  const frames = currentFrames();
  const start = frames.findIndex(({ file }) => file === "node:internal/timers");
  const caller = frames.slice(start).find(({ file }) => !/^node:(internal|timers)/.test(file));
  if (start < 0 || caller === undefined || !isAbsolute(caller.file)) return undefined;
  return placeOf(frames.slice(frames.indexOf(caller)));
}
