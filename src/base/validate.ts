/**
 * Runtime validation of options and arguments, because some callers use plain JavaScript. Each options interface has a
 * schema next to it. The compiler checks that the schema covers every field of the interface.
 *
 * Creating a schema has no side effects. The annotations say so, and let a bundler drop the schemas of unused features.
 */

import { isBytes } from "./bytes.ts";
import { StoreError } from "./errors.ts";

interface Issue {
  /** The path of the issue within the value, such as `.peers[0].name`. Empty for the value itself. */
  readonly at: string;
  /** Builds the message. `place` is the full path, such as `options.peers[0].name`. */
  readonly why: (place: string) => string;
}

export interface Schema<out T> {
  readonly validate: (value: unknown) => Issue | undefined;
  /** The unit of a number whose name does not say it, for hints. */
  readonly unit?: string;
  /** The field names of an object, for hints. */
  readonly names?: readonly string[] | undefined;
  /** Never set. The compiler infers `T` from it. */
  readonly type?: T;
}

export type Fields<T> = { readonly [K in keyof T]-?: Schema<Exclude<T[K], undefined>> };

/**
 * Throws a `StoreError` with the given code if the value does not match the schema. `name` names the value in the
 * message. Options need no name, because their fields have names.
 */
export function check<T>(
  schema: Schema<T>,
  value: T,
  name = "",
  code: "INVALID_REQUEST" | "BAD_CONFIG" = "INVALID_REQUEST",
): void {
  const issue = schema.validate(value);
  if (issue === undefined) return;
  const place = `${name}${issue.at}`.replace(/^\./, "") || "options";
  throw new StoreError(code, { explanation: issue.why(place) });
}

/** `what` completes the sentence "must be ...". */
// @__NO_SIDE_EFFECTS__
export function schema<T>(what: string, is: (value: unknown) => boolean): Schema<T> {
  return { validate: (value) => (is(value) ? undefined : mustBe(what, value)) };
}

/** Like `schema`, for a secret. The error says only the type of the value, because errors reach logs. */
// @__NO_SIDE_EFFECTS__
export function confidential<T>(what: string, is: (value: unknown) => boolean): Schema<T> {
  const issueOf = (value: unknown): Issue => {
    if (typeof value === "string") return { at: "", why: (place) => `${place} must be ${what}` };
    const isScalar = ["number", "bigint", "boolean", "symbol"].includes(typeof value);
    const type = isScalar ? `a ${typeof value}` : describe(value);
    return { at: "", why: (place) => `${place} must be ${what}, not ${type}` };
  };
  return { validate: (value) => (is(value) ? undefined : issueOf(value)) };
}

function mustBe(what: string, value: unknown): Issue {
  return { at: "", why: (place) => `${place} must be ${what}, not ${describe(value)}` };
}

export const flag: Schema<boolean> = schema("true or false", (value) => typeof value === "boolean");
export const text: Schema<string> = schema("text", (value) => typeof value === "string");
export const secretText: Schema<string> = confidential("text", (value) => typeof value === "string");
/** Other libraries take the PEM text itself. An error about a missing file would then print a private key. */
export const pemFile: Schema<string> = confidential(
  "the path of a file, not its content",
  (value) => typeof value === "string" && !value.includes("-----BEGIN"),
);
export const integer: Schema<number> = schema("an integer", Number.isSafeInteger);
export const count: Schema<number> = schema("a non-negative integer", (n) => Number.isSafeInteger(n) && Number(n) >= 0);
export const positive: Schema<number> = schema("a positive integer", (n) => Number.isSafeInteger(n) && Number(n) > 0);
export const finite: Schema<number> = schema("a finite number", (value) => Number.isFinite(value));
/** Milliseconds or bytes. `Infinity` means no limit. */
export const aboveZero: Schema<number> = schema("above 0", (value) => typeof value === "number" && value > 0);
/** A TTL. Other durations are in milliseconds, and their names say so. */
export const seconds: Schema<number> = {
  ...schema("a positive integer number of seconds", (n) => Number.isSafeInteger(n) && Number(n) > 0),
  unit: "seconds",
};
/** Checks only the type. `bytesOf` in client/kv.ts rejects malformed strings. */
export const textOrBytes: Schema<string | Uint8Array> = schema(
  "a string or bytes",
  (value) => typeof value === "string" || isBytes(value),
);
export const signal: Schema<AbortSignal> = schema(
  "an AbortSignal",
  (value) => isObject(value) && typeof value.aborted === "boolean" && typeof value.addEventListener === "function",
);

// @__NO_SIDE_EFFECTS__
export function id<T extends bigint>(what: string): Schema<T> {
  const is = (value: unknown): boolean =>
    typeof value === "bigint" && (BigInt.asIntN(64, value) === value || BigInt.asUintN(64, value) === value);
  return schema(`${what} (a bigint)`, is);
}

// @__NO_SIDE_EFFECTS__
export function func<T extends (...args: never) => unknown>(): Schema<T> {
  return schema("a function", (value) => typeof value === "function");
}

/** An object that the application may have written itself. So the error names the methods that it lacks. */
export function withMethods<T extends object>(what: string, ...methods: readonly (keyof T & string)[]): Schema<T> {
  return {
    validate: (value) => {
      const missing = missingMethods(value, methods);
      if (missing.length === 0) return undefined;
      const wanted = `${what} with the methods ${methods.join(", ")}`;
      if (missing.length === methods.length) return mustBe(wanted, value);
      return { at: "", why: (place) => `${place} must be ${wanted}, but it lacks ${missing.join(", ")}` };
    },
  };
}

function missingMethods(value: unknown, methods: readonly string[]): readonly string[] {
  return methods.filter((name) => !isObject(value) || typeof value[name] !== "function");
}

/**
 * The first argument of a call, which is recognized by its methods (duck typing). If the caller omitted it, a string or a
 * function takes its position, and the error says so.
 */
// @__NO_SIDE_EFFECTS__
export function firstArgument<T extends object>(what: string, ...methods: readonly (keyof T & string)[]): Schema<T> {
  return {
    validate: (value) => {
      if (isObject(value) && methods.every((name) => typeof value[name] === "function")) return undefined;
      const isNext = typeof value === "string" || typeof value === "function" || isBytes(value);
      if (!isNext) return mustBe(what, value);
      return { at: "", why: (place) => `the ${place} is missing: it comes before ${describe(value)}` };
    },
  };
}

// @__NO_SIDE_EFFECTS__
export function oneOf<W extends string>(words: Readonly<Record<W, true>>): Schema<W> {
  const all = Object.keys(words).join(", ");
  return schema(`one of ${all}`, (value) => typeof value === "string" && Object.hasOwn(words, value));
}

// @__NO_SIDE_EFFECTS__
export function listOf<T>(each: Schema<T>): Schema<readonly T[]> {
  return {
    validate: (value) => {
      if (!Array.isArray(value)) return mustBe("a list", value);
      // `forEach` would skip holes.
      for (let i = 0; i < value.length; i++) {
        const issue = each.validate(value[i]);
        if (issue !== undefined) return { ...issue, at: `[${i}]${issue.at}` };
      }
      return undefined;
    },
  };
}

/** An object with arbitrary field names, whose values all match one schema. */
export function recordOf<T>(each: Schema<T>): Schema<Readonly<Record<string, T>>> {
  return {
    validate: (value) => {
      if (!isObject(value) || Array.isArray(value)) return mustBe("an object", value);
      for (const [name, given] of Object.entries(value)) {
        const issue = each.validate(given);
        if (issue !== undefined) return { ...issue, at: `[${JSON.stringify(name)}]${issue.at}` };
      }
      return undefined;
    },
  };
}

/** An object with these fields and no others. `undefined` counts as absent. */
// @__NO_SIDE_EFFECTS__
export function object<T extends object>(fields: Fields<T>, ...required: readonly (keyof T & string)[]): Schema<T> {
  const schemas = new Map(Object.entries<Schema<unknown>>(fields));
  return {
    names: [...schemas.keys()],
    validate: (value) => {
      if (!isObject(value) || Array.isArray(value)) return mustBe("an object", value);
      // Options may inherit from other objects, so check inherited fields too.
      for (const name in value) {
        const given = value[name];
        if (given === undefined) continue;
        const issue = schemas.get(name)?.validate(given);
        if (issue !== undefined) return { ...issue, at: `.${name}${issue.at}` };
        if (!schemas.has(name) && Object.hasOwn(value, name)) return unknown(name, schemas);
      }
      for (const name of required) {
        if (value[name] === undefined) return { at: `.${name}`, why: (place) => `${place} is missing` };
      }
      return undefined;
    },
  };
}

/** Like `object`, with the fields of `base` too. A bundler keeps an unused schema whose fields have a spread, and drops this one. */
// @__NO_SIDE_EFFECTS__
export function extended<T extends object, Base extends object>(
  base: Fields<Base>,
  fields: Fields<Omit<NoInfer<T>, keyof Base>>,
  ...required: readonly (keyof T & string)[]
): Schema<T> {
  return object({ ...base, ...fields } as unknown as Fields<T>, ...required);
}

function unknown(name: string, known: ReadonlyMap<string, Schema<unknown>>): Issue {
  return { at: `.${name}`, why: (place) => `unknown option ${place}: ${adviceFor(name, known)}` };
}

function adviceFor(name: string, known: ReadonlyMap<string, Schema<unknown>>): string {
  for (const [outer, { names }] of known) if (names?.includes(name)) return `did you mean ${outer}.${name}?`;
  const all = [...known.keys()];
  const near = nearest(name, all);
  if (near === undefined) return `there are ${all.join(", ")}`;
  const { unit } = known.get(near)!;
  return `did you mean ${near}${unit === undefined ? "" : `, in ${unit}`}?`;
}

export function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null;
}

const MAX_DESCRIBED_LENGTH = 40;

function describe(value: unknown): string {
  if (typeof value === "string") {
    return JSON.stringify(value.length > MAX_DESCRIBED_LENGTH ? `${value.slice(0, MAX_DESCRIBED_LENGTH)}...` : value);
  }
  if (typeof value === "bigint") return `${value}n`;
  if (typeof value === "function") return "a function";
  if (isBytes(value)) return "bytes";
  if (Array.isArray(value)) return "a list";
  if (isObject(value) && typeof value.then === "function") return "a promise (is an `await` missing?)";
  if (isObject(value) && typeof value.client === "function" && typeof value.handover === "function") {
    return "a node (is `.client()` missing?)";
  }
  return isObject(value) ? "an object" : String(value);
}

/** The name that the caller probably meant. */
function nearest(given: string, known: readonly string[]): string | undefined {
  const plain = (name: string): string => name.toLowerCase().replace(/[^a-z0-9]/g, "");
  const wanted = plain(given);
  let best: string | undefined;
  let least = Math.max(1, Math.floor(wanted.length / 3)) + 1;
  for (const name of known) {
    const other = plain(name);
    // One name may contain the other: `dataDir` and `dir`, or `timeout` and `timeoutMs`.
    const holds = Math.min(wanted.length, other.length) > 2 && (wanted.includes(other) || other.includes(wanted));
    const edits = holds ? 1 : editDistance(wanted, other);
    if (edits >= least) continue;
    best = name;
    least = edits;
  }
  return best;
}

/** The edit distance: how many insertions, deletions, substitutions or adjacent swaps turn `a` into `b`. */
function editDistance(a: string, b: string): number {
  let before: number[] = [];
  let last = Array.from({ length: b.length + 1 }, (_, j) => j);
  for (let i = 1; i <= a.length; i++) {
    const row = [i];
    for (let j = 1; j <= b.length; j++) {
      const change = last[j - 1]! + (a[i - 1] === b[j - 1] ? 0 : 1);
      const swap = a[i - 1] === b[j - 2] && a[i - 2] === b[j - 1] ? before[j - 2]! + 1 : Infinity;
      row.push(Math.min(last[j]! + 1, row[j - 1]! + 1, change, swap));
    }
    before = last;
    last = row;
  }
  return last[b.length]!;
}
