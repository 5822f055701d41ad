/** The data of a job as JSON. */
import { messageOf, StoreError } from "../../../base/errors.ts";

/** JSON keeps the contents of these, although they may have no fields. */
const KEPT_TYPES: ReadonlySet<string> = new Set(["Object", "Array", "Boolean", "Number", "String"]);

const typeOf = (value: unknown): string => Object.prototype.toString.call(value).slice("[object ".length, -1);

/** Throws `INVALID_VALUE`, also for a value that JSON would turn into `null` or `{}`. */
export function jsonOfData(data: unknown): string {
  try {
    const json: string | undefined = JSON.stringify(data);
    if (json === undefined) throw new TypeError(`it is of the type ${typeof data}`);
    // A replacer makes `stringify` several times slower.
    if (json.includes("null") || json.includes("{}")) JSON.stringify(data, refuseLoss);
    return json;
  } catch (cause) {
    const explanation = `the data of a job must be JSON: ${messageOf(cause)}`;
    throw new StoreError("INVALID_VALUE", { explanation, cause });
  }
}

function hidesContents(value: object): boolean {
  return (
    !KEPT_TYPES.has(typeOf(value)) &&
    !(ArrayBuffer.isView(value) && "length" in value) &&
    Object.keys(value).length === 0
  );
}

/** `value` is the result of `toJSON`, if there is one. */
function refuseLoss(this: Record<string, unknown>, key: string, value: unknown): unknown {
  let lost: string | undefined;
  if (typeof value === "number" && !Number.isFinite(value)) lost = String(value);
  else if (value === null) lost = typeOf(this[key]) === "Date" ? "invalid Date" : undefined;
  else if (typeof value === "object" && hidesContents(value)) lost = typeOf(value);
  if (lost === undefined) return value;
  throw new TypeError(`JSON cannot keep the ${lost}${key === "" ? "" : ` in ${JSON.stringify(key)}`}`);
}
