/**
 * What our worker threads inherit from the process. By default, a worker gets all flags and `NODE_OPTIONS`. It would then run each
 * preload of the application again, and a flag such as `--input-type` would break it.
 */
import { parseArgs } from "node:util";

/** The flags that hold for each thread separately, and that say how to find packages, to connect, or to warn. And the heap's limit. */
const INHERITED =
  /^(preserve-symlinks|dns-result-order|(no-)?network-family-autoselection.*|tls-(min|max)-v.*|use-env-proxy|(no-)?use-system-ca|no-warnings|no-deprecation|disable-warning|enable-source-maps|max-old-space-size(-percentage)?)$/;
const PRELOAD = /^(require|(experimental-)?loader)$/;
/** Under Yarn's Plug'n'Play, a thread finds no package without these preloads. */
const PNP_FILE = /(^|[\\/])\.pnp\.(c?js|loader\.mjs)$/;

const TEXT = { type: "string" } as const;
/** These flags may have their value in the next argument. */
const WITH_VALUE = {
  require: { ...TEXT, short: "r" },
  loader: TEXT,
  "experimental-loader": TEXT,
  "dns-result-order": TEXT,
  "disable-warning": TEXT,
  "max-old-space-size-percentage": TEXT,
  "network-family-autoselection-attempt-timeout": TEXT,
} as const;

/** For `new Worker`. */
export function workerOptions(): { readonly execArgv: string[]; readonly env: NodeJS.ProcessEnv } {
  const NODE_OPTIONS = inheritedOptions(process.execArgv, process.env.NODE_OPTIONS ?? "");
  return { execArgv: [], env: { ...process.env, NODE_OPTIONS } };
}

/** The worker's `NODE_OPTIONS`. Its `execArgv` would reject the heap's limit. */
export function inheritedOptions(execArgv: readonly string[], nodeOptions: string): string {
  const args = [...wordsOf(nodeOptions), ...execArgv];
  const { tokens } = parseArgs({ args, options: WITH_VALUE, strict: false, tokens: true });
  return tokens
    .flatMap((token) => {
      if (token.kind !== "option") return [];
      const [name, { value }] = [token.name.replaceAll("_", "-"), token];
      if (!INHERITED.test(name) && !(PRELOAD.test(name) && PNP_FILE.test(value ?? ""))) return [];
      return value === undefined ? `--${name}` : `--${name}=${quoted(value)}`;
    })
    .join(" ");
}

/** In `NODE_OPTIONS`, double quotes protect spaces. Within them, a backslash protects the next character. */
function wordsOf(nodeOptions: string): string[] {
  const words = nodeOptions.match(/(?:[^ "]|"(?:\\.|[^"\\])*")+/g) ?? [];
  return words.map((word) => word.replace(/"((?:\\.|[^"\\])*)"/g, (_, text: string) => text.replace(/\\(.)/g, "$1")));
}

const quoted = (value: string): string => (/[ "]/.test(value) ? `"${value.replace(/["\\]/g, "\\$&")}"` : value);
