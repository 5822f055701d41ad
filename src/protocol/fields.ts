/**
 * Message schemas, declared as tables. Each field has a row with its type, its rules and its number in etcd's message.
 * quorate encodes a message as an array in the order of its rows (msgpack.ts). etcd's protobuf and JSON encodings are
 * derived from the same rows (etcd/message.ts).
 */
import { isBytes, ownBytes, unshared } from "../base/bytes.ts";
import { type ErrorCode, StoreError } from "../base/errors.ts";
import {
  alarmedId,
  type LeaseId,
  leaseId,
  type MemberId,
  memberId,
  revision as mintRevision,
  term as mintTerm,
  type Revision,
  type Term,
} from "../base/ids.ts";
import { type MsgpackReader, skipValues, UnknownError } from "./msgpack.ts";

/** What a bytes field contains. A namespace adds its prefix to keys and range ends, but not to other values. */
export type Holds = "key" | "rangeEnd" | "value";

/** Adds a namespace prefix to keys, or strips it. */
export interface Rekey {
  /** Undefined if the key does not belong to the namespace. */
  key(key: Uint8Array): Uint8Array | undefined;
  prefix(prefix: Uint8Array): Uint8Array;
  rangeEnd(end: Uint8Array): Uint8Array;
}

/** An enum: its names, and their numbers on the wire. */
export type Numbers<W extends string = string> = Readonly<Record<W, number>>;

/**
 * The type of a field in etcd's messages. etcd wraps some fields in a nested message: `leaseStatus` wraps a lease id,
 * and `header` the revision of a result. `noHeader` is the revision of a result whose header etcd leaves empty.
 */
export type FieldType =
  | ("bytes" | "text" | "url" | "boolean" | "int64" | "uint64" | "uint32")
  | ("id" | "lease" | "leaseStatus" | "header" | "noHeader")
  | { readonly words: Numbers; readonly errorCode: ErrorCode | undefined }
  | { readonly listOf: Field<never> }
  | { readonly rows: FieldRows }
  | { readonly choice: "request" | "response"; readonly kinds: readonly string[] };

export interface Field<T, H extends Holds | undefined = undefined> {
  readonly form: FieldType;
  readonly holds?: H;
  /** Whether a message may omit the field. */
  readonly isOptional?: true;
  /** Adds or strips the namespace prefix of all keys in the value. Only fields that contain keys have this method. */
  rekey?(value: T, by: Rekey): T;
  /**
   * Returns the value for msgpack, or `undefined` if the field is omitted. Throws `RangeError` for a wrong type,
   * because a JavaScript caller may pass anything. A field created by `oneOf` may throw another error.
   */
  write(value: T): unknown;
  /** Throws `RangeError` for malformed bytes. */
  read(from: MsgpackReader): T;
}

/**
 * A field, its number in etcd's message, and its name there if that is not the property's name in snake case. A field
 * without a number is a quorate extension.
 */
export type FieldRow<F> = F | readonly [number: number, field: F, name?: string];
export type FieldRows = Readonly<Record<string, FieldRow<Field<never>>>>;

/**
 * Every property except `kind`, in wire order: only append. A bytes field must declare what it `Holds`, so that a
 * namespace finds all keys.
 */
export type FieldsOf<T> = {
  readonly [K in Exclude<keyof T, "kind">]-?: FieldRow<
    NonNullable<T[K]> extends Uint8Array ? Field<T[K], Holds> : Field<T[K]>
  >;
};

/** `createRevision` becomes `create_revision`. */
export function snake(property: string): string {
  return property.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
}

export const rowsOf = <T>(fields: FieldsOf<T>): FieldRows => fields as unknown as FieldRows;

export function fieldIn<F extends Field<never>>(row: FieldRow<F>): F {
  return Array.isArray(row) ? (row as readonly [number, F])[1] : (row as F);
}

function isSome(value: unknown): boolean {
  return value !== undefined && value !== null;
}

function checked<T>(
  form: FieldType,
  isValid: (value: unknown) => boolean,
  read: (from: MsgpackReader) => T,
): Field<T, never> {
  return {
    form,
    write(value) {
      if (isValid(value)) return value;
      throw new RangeError(`${typeof form === "string" ? form : "another value"} expected`);
    },
    read,
  };
}

const allBytes: Field<Uint8Array, never> = {
  form: "bytes",
  write(value) {
    if (!isBytes(value)) throw new RangeError("bytes expected");
    // msgpackr cannot encode bytes from another realm, so copy them. Bytes whose buffer was transferred look empty, so
    // empty bytes also go through `ownBytes`, which throws for those.
    return value instanceof Uint8Array && value.length > 0 ? value : ownBytes(value);
  },
  read: (from) => from.bytes(),
};
const isId = (value: unknown): boolean => typeof value === "bigint";

export const bytes: Field<Uint8Array, "value"> = allBytes;
export const key: Field<Uint8Array, "key"> = { ...allBytes, rekey: (key, by) => by.key(key) ?? key };
/** A key in a request that may wait long. It shares no memory with other requests. */
export const waitingKey: Field<Uint8Array, "key"> = { ...key, read: (from) => unshared(key.read(from)) };
/** A prefix, or a position between keys. Unlike a key, it may be empty. */
export const prefix: Field<Uint8Array, "key"> = { ...allBytes, rekey: (prefix, by) => by.prefix(prefix) };
export const rangeEnd: Field<Uint8Array, "rangeEnd"> = { ...allBytes, rekey: (end, by) => by.rangeEnd(end) };
export const integer: Field<number> = checked("int64", Number.isSafeInteger, (from) => from.integer());
export const count: Field<number> = checked("uint64", Number.isSafeInteger, (from) => from.count());
export const uint32: Field<number> = { ...count, form: "uint32" };
export const revision: Field<Revision> = checked("int64", Number.isSafeInteger, (from) => mintRevision(from.integer()));
export const term: Field<Term> = checked("uint64", Number.isSafeInteger, (from) => mintTerm(from.count()));
export const boolean: Field<boolean> = checked(
  "boolean",
  (value) => typeof value === "boolean",
  (from) => from.boolean(),
);
export const text: Field<string> = checked(
  "text",
  (value) => typeof value === "string",
  (from) => from.text(),
);
/** etcd's clients see `http` instead of `ws`. */
export const url: Field<string> = { ...text, form: "url" };
export const lease: Field<LeaseId> = checked("lease", isId, (from) => leaseId(from.id()));
export const leaseStatus: Field<LeaseId> = { ...lease, form: "leaseStatus" };
export const member: Field<MemberId> = checked("id", isId, (from) => memberId(from.id()));
export const alarmed: Field<MemberId> = checked("id", isId, (from) => alarmedId(from.id()));

/** The revision of a result. etcd has it in the result's header. */
export const header: Field<Revision> = { ...revision, form: "header" };
export const noHeader: Field<Revision> = { ...revision, form: "noHeader" };

/** `true` or absent. */
export const flag: Field<boolean | undefined> = {
  form: "boolean",
  isOptional: true,
  write: (value) => boolean.write(value!) || undefined,
  read: (from) => from.boolean() || undefined,
};

export function optional<T, H extends Holds | undefined>(field: Field<T, H>): Field<T | undefined, H> {
  return { ...field, isOptional: true } as Field<T | undefined, H>;
}

export function listOf<T>(field: Field<T>): Field<readonly T[]> {
  const { rekey } = field;
  return {
    form: { listOf: field as unknown as Field<never> },
    ...(rekey === undefined ? {} : { rekey: (values, by) => values.map((value) => rekey(value, by)) }),
    write(values) {
      if (!Array.isArray(values)) throw new RangeError("list expected");
      // Not `map`: it skips holes, and an application's array subclass may return anything from it.
      const written: unknown[] = [];
      for (let i = 0; i < values.length; i++) written.push(field.write(values[i]));
      return written;
    },
    read(from) {
      const values: T[] = [];
      for (let left = from.array(); left > 0; left--) values.push(field.read(from));
      return values;
    },
  };
}

export const keys: Field<readonly Uint8Array[]> = {
  ...listOf(allBytes as Field<Uint8Array>),
  rekey: (keys, by) => keys.map((key) => by.key(key)).filter((key) => key !== undefined),
};

/**
 * An enum field. For an unknown name, `write` throws a `StoreError` with the code `errorCode`, or by default a
 * `RangeError`.
 */
export function oneOf<W extends string>(numbers: Numbers<W>, what: string, errorCode?: ErrorCode): Field<W> {
  const words: (W | undefined)[] = [];
  for (const word of Object.keys(numbers) as W[]) words[numbers[word]] = word;
  return {
    form: { words: numbers, errorCode },
    write(word) {
      if (Object.hasOwn(numbers, word)) return numbers[word];
      throw errorCode === undefined ? new RangeError(`unknown ${what}`) : new StoreError(errorCode);
    },
    read(from) {
      const word = words[from.count()];
      if (word === undefined) throw new UnknownError(`unknown ${what}`);
      return word;
    },
  };
}

interface NamedField {
  readonly name: string;
  readonly field: Field<unknown>;
}

type Properties = Record<string, unknown>;

class FieldTable<T extends object> {
  readonly #kind: string | undefined;
  readonly #fields: readonly NamedField[];
  /** The minimum number of fields in a message. */
  readonly #minFields: number;

  constructor(fields: FieldsOf<T>, kind?: string) {
    this.#kind = kind;
    this.#fields = Object.entries(rowsOf(fields)).map(([name, row]) => ({
      name,
      field: fieldIn(row) as Field<unknown>,
    }));
    this.#minFields = this.#fields.findLastIndex(({ field }) => field.isOptional !== true) + 1;
  }

  rekey(value: T, by: Rekey): T {
    const moved = { ...value } as Properties;
    for (const { name, field } of this.#fields) {
      // Not from `moved`: a spread does not copy the getters of a class, such as `ChunkedList.kvs`.
      const part = (value as Properties)[name];
      if (field.rekey !== undefined && isSome(part)) moved[name] = field.rekey(part, by);
    }
    return moved as T;
  }

  /** Trailing absent fields are omitted. */
  write(value: T, number?: number): unknown[] {
    const out: unknown[] = number === undefined ? [] : [number];
    let length = out.length;
    // Not `for of`, which allocates an object per field until V8 has optimized it.
    for (let i = 0; i < this.#fields.length; i++) {
      const { name, field } = this.#fields[i]!;
      const part = (value as Properties)[name];
      const written = part === undefined || part === null ? undefined : field.write(part);
      if (written !== undefined) length = out.push(written);
      else if (field.isOptional === true) out.push(null);
      else throw new RangeError(`${name} is missing`);
    }
    // To assign `length` is a call into the engine.
    while (out.length > length) out.pop();
    return out;
  }

  read(from: MsgpackReader, length: number): T {
    if (length > this.#fields.length) throw new UnknownError("too many fields");
    if (length < this.#minFields) throw new RangeError("too few fields");
    const value: Properties = this.#kind === undefined ? {} : { kind: this.#kind };
    for (let i = 0; i < length; i++) {
      const { name, field } = this.#fields[i]!;
      if (field.isOptional === true && from.nil()) continue;
      const read = field.read(from);
      if (read !== undefined) value[name] = read;
    }
    return value as T;
  }
}

/** A nested message. */
export function tuple<T extends object>(fields: FieldsOf<T>): Field<T> {
  const table = new FieldTable<T>(fields);
  const hasKeys = Object.values(rowsOf(fields)).some((row) => fieldIn(row).rekey !== undefined);
  return {
    form: { rows: rowsOf(fields) },
    ...(hasKeys ? { rekey: (value, by) => table.rekey(value, by) } : {}),
    write: (value) => table.write(value),
    read: (from) => table.read(from, from.array()),
  };
}

/** Like `tuple`, but it skips the fields that a later release has appended. */
export function extensibleTuple<T extends object>(fields: FieldsOf<T>): Field<T> {
  const table = new FieldTable<T>(fields);
  const known = Object.keys(rowsOf(fields)).length;
  return {
    ...tuple(fields),
    read(from) {
      const length = from.array();
      const value = table.read(from, Math.min(length, known));
      skipValues(from, length - known);
      return value;
    },
  };
}

type Kinded = { readonly kind: string };
type Of<M extends Kinded, K> = Extract<M, { readonly kind: K }>;

/** The wire number and the fields of each kind. */
export type MessageTable<M extends Kinded> = {
  readonly [K in M["kind"]]: readonly [number: number, fields: FieldsOf<Of<M, K>>];
};

/**
 * A fast path for messages of the kind `number`. If it returns `undefined`, it has consumed nothing, and the table
 * decodes the message.
 */
export type FastPathReader<M> = (from: MsgpackReader, number: number, length: number) => M | undefined;

/** A tagged union of messages. Each message starts with the number of its kind. */
export class Messages<M extends Kinded> {
  readonly numbers: Numbers<M["kind"]>;
  readonly table: MessageTable<M>;
  readonly #what: string;
  readonly #byKind = new Map<unknown, { readonly number: number; readonly fields: FieldTable<M> }>();
  readonly #byNumber: (FieldTable<M> | undefined)[] = [];
  readonly #readFastPath: FastPathReader<M> | undefined;

  constructor(what: string, readFastPath: FastPathReader<M> | undefined, table: MessageTable<M>) {
    this.#what = what;
    this.#readFastPath = readFastPath;
    this.table = table;
    const numbers: Record<string, number> = {};
    for (const [kind, [number, rows]] of Object.entries(table) as [string, readonly [number, FieldsOf<M>]][]) {
      const fields = new FieldTable<M>(rows, kind);
      numbers[kind] = number;
      this.#byKind.set(kind, { number, fields });
      this.#byNumber[number] = fields;
    }
    this.numbers = numbers as Numbers<M["kind"]>;
  }

  write(message: M): readonly unknown[] {
    const found = this.#byKind.get(message.kind);
    if (found === undefined) throw new RangeError(`unknown ${this.#what}`);
    return found.fields.write(message, found.number);
  }

  rekey<K extends M>(message: K, by: Rekey): K {
    return (this.#byKind.get(message.kind)?.fields.rekey(message, by) ?? message) as K;
  }

  read(from: MsgpackReader): M {
    const length = from.array();
    const number = length === 0 ? 0 : from.count();
    const message = this.#readFastPath?.(from, number, length - 1);
    if (message !== undefined) return message;
    const fields = this.#byNumber[number];
    if (fields === undefined) throw new UnknownError(`unknown ${this.#what}`);
    return fields.read(from, length - 1);
  }

  /**
   * A nested message of one of `kinds`. etcd has a field for each kind, numbered from 1, whose name starts with
   * `choice`.
   */
  static within<M extends Kinded, K extends M["kind"]>(
    messages: () => Messages<M>,
    choice: "request" | "response",
    ...kinds: readonly K[]
  ): Field<Of<M, K>> {
    const known = <T extends M>(message: T): T => {
      if (!kinds.includes(message.kind as K)) throw new UnknownError("unknown kind of operation");
      return message;
    };
    return {
      form: { choice, kinds },
      rekey: (message, by) => messages().rekey(message, by),
      write: (message) => messages().write(known(message)),
      read: (from) => known(from.nested(messages())) as Of<M, K>,
    };
  }
}
