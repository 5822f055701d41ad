/**
 * The output formats of each command. The format is validated before any request is sent. Otherwise a write could
 * succeed although its response cannot be printed.
 */
import type { Command } from "commander";
import { fail } from "../exit.ts";

export const FORMATS = ["simple", "table", "json"] as const;
export type Format = (typeof FORMATS)[number];

/** The formats of every command that is not listed below. */
const DEFAULT_FORMATS: readonly Format[] = ["simple", "json"];
const TEXT_ONLY: readonly Format[] = ["simple"];

const SUPPORTED_FORMATS: Readonly<Record<string, readonly Format[]>> = {
  "member list": FORMATS,
  endpoint: FORMATS,
  doctor: FORMATS,
  snapshot: TEXT_ONLY,
  "snapshot status": FORMATS,
  "snapshot list": FORMATS,

  cluster: TEXT_ONLY,
  status: TEXT_ONLY,
  server: TEXT_ONLY,
  bootstrap: TEXT_ONLY,
  "move-leader": TEXT_ONLY,
  check: TEXT_ONLY,
  diff: TEXT_ONLY,
  version: TEXT_ONLY,
};

/** Fails the command if it does not support the requested format. */
export function formatOf(command: Command): Format {
  const path: string[] = [];
  for (let each = command; each.parent !== null; each = each.parent) path.unshift(each.name());
  const supported = SUPPORTED_FORMATS[path.join(" ")] ?? SUPPORTED_FORMATS[path[0]!] ?? DEFAULT_FORMATS;
  // An environment variable applies to all commands, so commands that only print text ignore it.
  if (supported === TEXT_ONLY && command.getOptionValueSourceWithGlobals("writeOut") !== "cli") return "simple";
  const requested: string = command.optsWithGlobals().writeOut;
  const format = FORMATS.find((each) => each === requested);
  // etcdctl's error messages and exit code.
  if (format === undefined) {
    fail("badFeature", `unsupported output format "${requested}" (simple, table or json)`);
  }
  if (!supported.includes(format)) fail("badFeature", `${format} not supported as output format`);
  return format;
}
