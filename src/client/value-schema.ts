/** Value validation: validates a stored value with a schema or a function, which gives it a type. */
import { decodeUtf8 } from "../base/bytes.ts";
import { malformedRequest, messageOf, StoreError } from "../base/errors.ts";
import { quoted } from "../base/printable.ts";
import { isObject } from "../base/validate.ts";
import type { StoredKeyValue } from "./kv.ts";

/**
 * The common interface of validation libraries (zod, valibot, arktype, ...): https://standardschema.dev. These are only
 * its types. An application that uses a schema installs the library itself.
 */
export interface StandardSchemaV1<Input = unknown, Output = Input> {
  readonly "~standard": {
    readonly version: 1;
    readonly vendor: string;
    /** Returns the validated value, or its issues. */
    readonly validate: (value: unknown) => StandardResult<Output> | Promise<StandardResult<Output>>;
    /** Only for the compiler. */
    readonly types?: { readonly input: Input; readonly output: Output } | undefined;
  };
}

export type StandardResult<Output> =
  { readonly value: Output; readonly issues?: undefined } | { readonly issues: readonly StandardIssue[] };

export interface StandardIssue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

/** A Standard Schema (zod, valibot, arktype and others), or a function that returns the value or throws. */
export type Validator<T> = StandardSchemaV1<unknown, T> | ((value: unknown) => T | Promise<T>);

/**
 * A `Validator`, but no type guard such as `(value) => typeof value === "number"`. A type guard returns whether the value is
 * valid, and that result would replace the value. The compiler infers `Guarded` only from a type guard, and as `true`
 * from a valid function that returns the value if it is a boolean, and otherwise throws.
 */
export type NoTypeGuard<T, Guarded> = (Validator<T> | ((value: unknown) => value is Guarded)) &
  ([Guarded] extends [true] ? unknown : "a type guard is no validator: return the value, or throw");

/** What an error says about the key of a value. */
interface ValidatedKey {
  readonly key: Uint8Array;
  readonly modRevision: number;
}

/** A valid value, or the error (`INVALID_VALUE`) with the issues that the schema found. */
export type Validated<T> =
  { readonly value: T } | { readonly error: StoreError; readonly issues: readonly StandardIssue[] };

/**
 * Returns a function that parses and validates key-values. `parse` turns a key-value into the validator's input. Throws
 * `INVALID_REQUEST` if the validator is neither a schema nor a function. The returned function throws it for a type guard,
 * and for a function that returns nothing.
 */
export function reader<T>(
  validator: Validator<T>,
  parse: (kv: StoredKeyValue) => unknown,
): (kv: StoredKeyValue) => Promise<Validated<T>> {
  const read = eagerReader(validator, parse);
  return async (kv) => read(kv);
}

/** Like `reader`, but the function returns a promise only if the validator does. */
export function eagerReader<T, K extends ValidatedKey>(
  validator: Validator<T>,
  parse: (kv: K) => unknown,
): (kv: K) => Validated<T> | Promise<Validated<T>> {
  const validate = resultOf(validator);
  const validated = (kv: K, input: unknown, result: StandardResult<T>): Validated<T> => {
    if (result.issues !== undefined) return invalid(kv, result.issues);
    // This is no invalid value, because a watcher would then keep the older one.
    const { value } = result;
    const isVerdict = (typeof value === "boolean" || value === undefined) && value !== input;
    if (isVerdict && !isSchema(validator)) throw noValueError(kv, value);
    return { value };
  };
  return (kv) => {
    const thrown = (cause: unknown): Validated<T> => invalid(kv, [{ message: messageOf(cause) }], cause);
    let input: unknown;
    let result: StandardResult<T> | PromiseLike<StandardResult<T>>;
    try {
      input = parse(kv);
      result = validate(input);
    } catch (cause) {
      return thrown(cause);
    }
    if (!isThenable(result)) return validated(kv, input, result);
    return Promise.resolve(result).then((settled) => validated(kv, input, settled), thrown);
  };
}

function isThenable<T>(value: T | PromiseLike<T>): value is PromiseLike<T> {
  return isObject(value) && typeof value.then === "function";
}

function noValueError({ key }: ValidatedKey, returned: unknown): StoreError {
  const what =
    returned === undefined ? "nothing, as assertions do" : "a boolean that is not the value, as type guards do";
  return malformedRequest(
    `the validator of ${quoted(key)} has returned ${what}. ` +
      `A validator returns the value, or throws. To convert a value to ${returned === undefined ? "undefined" : "a boolean"}, use a schema`,
  );
}

function resultOf<T>(validator: Validator<T>): (value: unknown) => Promise<StandardResult<T>> | StandardResult<T> {
  // In some libraries a schema is also a function, so check for a schema first.
  if (isSchema(validator)) return (value) => validator["~standard"].validate(value);
  if (typeof validator !== "function") {
    throw malformedRequest("a validator is a schema that follows Standard Schema, or a function");
  }
  return (input) => {
    const output = validator(input);
    return isThenable<T>(output) ? Promise.resolve(output).then((value) => ({ value })) : { value: output };
  };
}

function isSchema<T>(validator: Validator<T>): validator is StandardSchemaV1<unknown, T> {
  const hasFields = (typeof validator === "object" && validator !== null) || typeof validator === "function";
  return hasFields && "~standard" in validator && typeof validator["~standard"]?.validate === "function";
}

function invalid(kv: ValidatedKey, issues: readonly StandardIssue[], cause?: unknown): Validated<never> {
  const key = decodeUtf8(kv.key);
  const error = new StoreError("INVALID_VALUE", {
    message: `quorate: the value of ${key} is invalid: ${issues.map(describe).join("; ")}`,
    details: { key, revision: kv.modRevision },
    cause,
  });
  return { error, issues };
}

function describe({ message, path = [] }: StandardIssue): string {
  const keys = path.map((part) => String(typeof part === "object" ? part.key : part));
  return keys.length === 0 ? message : `${keys.join(".")}: ${message}`;
}
