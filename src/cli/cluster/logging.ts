/** Logging to stderr: JSON lines, or human-readable lines on a terminal. By default only warnings and errors appear. */
import { styleText } from "node:util";
import { pino } from "pino";
import type { Logger } from "../../platform/log.ts";
import type { LogLevel } from "./settings.ts";

const COLOURS = { debug: "gray", info: "green", warn: "yellow", error: "red", fatal: "red" } as const;
type LevelName = keyof typeof COLOURS;

/** Formats a pino line as `12:34:56.789 WARN n1 the message key=value`. */
export function prettyLine(line: string, colour: boolean): string {
  const { level, time, name, msg, err, check, ...rest } = JSON.parse(line) as Record<string, unknown>;
  const label = String(level) as LevelName;
  const shown = label.toUpperCase().padEnd(5);
  const clock = new Date(time as string).toISOString().slice(11, 23);
  const facts =
    check === undefined
      ? Object.entries(rest).map(
          ([key, value]) => ` ${key}=${typeof value === "string" ? value : JSON.stringify(value)}`,
        )
      : [adviceOf(rest)];
  const reason = err === undefined ? "" : ` err=${JSON.stringify((err as { message?: string }).message ?? err)}`;
  return `${clock} ${colour ? styleText(COLOURS[label] ?? "white", shown) : shown} ${name} ${msg}${facts.join("")}${reason}\n`;
}

/** What to do about a health issue. An issue that is resolved has no advice. */
function adviceOf({ action, command, on }: Readonly<Record<string, unknown>>): string {
  return action === undefined ? "" : `. ${action} ${on === undefined ? "Run" : `On ${on}, run`}: ${command}`;
}

/** With `pretty`, the lines are human-readable even if stderr is not a terminal. */
export function createLogger(level: LogLevel, name: string, pretty: boolean = false): Logger {
  const terminal = process.stderr.isTTY === true;
  const colour = terminal && process.env.NO_COLOR === undefined;
  return pino(
    {
      level,
      base: { name },
      // ISO time instead of Unix time, because operators also read these lines in `journalctl`.
      timestamp: pino.stdTimeFunctions.isoTime,
      formatters: { level: (label) => ({ level: label }) },
      serializers: { error: pino.stdSerializers.err },
    },
    { write: (line: string) => void process.stderr.write(terminal || pretty ? prettyLine(line, colour) : line) },
  );
}
