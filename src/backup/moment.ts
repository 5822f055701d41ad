/** A moment in the past of a cluster, to which a recovery or a restore goes back. It is pure. */
import { badConfig } from "../base/errors.ts";

/** `time` is Unix time in milliseconds. */
export type Moment = { readonly time: number } | { readonly revision: number };

const TIME = /^(\d{4})-(\d\d)-(\d\d)[T ](\d\d):(\d\d)(?::(\d\d(?:\.\d+)?))?(?:Z|([+-])([01]\d|2[0-3]):?([0-5]\d))$/i;
const MINUTE_MS = 60_000;

/** Takes a revision, or a time of ISO 8601. A time needs its zone, because machines disagree on the local one. Throws `BAD_CONFIG`. */
export function parseMoment(text: string): Moment {
  if (/^[1-9]\d*$/.test(text) && Number.isSafeInteger(Number(text))) return { revision: Number(text) };
  const time = timeOf(text);
  if (time !== undefined) return { time };
  throw badConfig(`"${text}" is neither a revision nor a time with its zone, such as 2026-12-28T09:30:00Z`);
}

/** Whether a state with this time and revision is not later than the moment. */
export function isUpTo(state: { readonly time: number; readonly revision: number }, moment: Moment): boolean {
  return "time" in moment ? state.time <= moment.time : state.revision <= moment.revision;
}

function timeOf(text: string): number | undefined {
  const match = TIME.exec(text);
  if (match === null) return undefined;
  const field = (at: number): number => Number(match[at] ?? 0);
  const [year, month, day, hour, minute, second] = [field(1), field(2), field(3), field(4), field(5), field(6)];
  if (year < 1970 || month < 1 || month > 12 || hour > 23 || minute > 59 || second >= 60) return undefined;
  const lengths = [31, isLeap(year) ? 29 : 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
  if (day < 1 || day > lengths[month - 1]!) return undefined;
  let days = lengths.slice(0, month - 1).reduce((sum, length) => sum + length, day - 1);
  for (let each = 1970; each < year; each++) days += isLeap(each) ? 366 : 365;
  const zone = (match[7] === "-" ? -1 : 1) * (field(8) * 60 + field(9));
  return ((days * 24 + hour) * 60 + minute - zone) * MINUTE_MS + Math.floor(Number((second * 1_000).toFixed(6)));
}

function isLeap(year: number): boolean {
  return year % 4 === 0 && (year % 100 !== 0 || year % 400 === 0);
}
