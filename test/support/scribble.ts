/** Mutates arguments and results as a careless application would, to prove that they are not shared. */

/**
 * Mutates everything mutable in a value: overwrites bytes, transfers unshared buffers, reverses and extends lists, and
 * changes fields. Prototypes stay.
 */
export function scribble(value: unknown): void {
  scribbleOver(value, new Set());
}

function scribbleOver(value: unknown, seen: Set<unknown>): void {
  if (typeof value !== "object" || value === null || seen.has(value)) return;
  seen.add(value);
  if (value instanceof Uint8Array) {
    value.fill(0x21);
    const { buffer } = value;
    if (buffer instanceof ArrayBuffer && buffer.byteLength > 0 && buffer.byteLength === value.byteLength) {
      structuredClone(buffer, { transfer: [buffer] });
    }
    return;
  }
  const fields = value as Record<string, unknown>;
  for (const name of Object.keys(fields)) {
    scribbleOver(fields[name], seen);
    Reflect.set(fields, name, another(fields[name]));
  }
  if (Array.isArray(value)) value.reverse().push(value[0]);
}

/** A different value of the same type, so that a reader continues with wrong data instead of failing at once. */
function another(value: unknown): unknown {
  switch (typeof value) {
    case "number":
      return value + 1;
    case "bigint":
      return value ^ 1n;
    case "boolean":
      return !value;
    case "string":
      return `${value}!`;
    default:
      return value;
  }
}
