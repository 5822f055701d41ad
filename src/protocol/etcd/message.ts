import { malformedRequest, messageOf, StoreError } from "../../base/errors.ts";
import { snake } from "../fields.ts";
import type { ProtobufField } from "./fields.ts";
import { type Json, type JsonObject, parseJson } from "./json.ts";
import { LENGTH, ProtobufReader, ProtobufWriter, tagOf } from "./protobuf.ts";

/**
 * A field's number and its codec. If etcd's name is not the property's name in snake case, the name comes third. The
 * number 0 marks a field that only quorate has. It is not sent.
 */
export type NumberedField<V> = readonly [number: number, field: ProtobufField<V>, name?: string];

/** Every property except `kind` is required, so a forgotten field does not compile. */
export type ProtobufFieldsOf<T> = { readonly [K in Exclude<keyof T, "kind">]-?: NumberedField<T[K]> };

interface FieldDescriptor {
  readonly number: number;
  readonly property: string;
  readonly name: string;
  readonly field: ProtobufField<unknown>;
}

type Properties = Record<string, unknown>;

export interface Codec<T> {
  /** Encodes the message as protobuf, with `prefixBytes` bytes reserved before it. */
  encode(value: T, prefixBytes?: number): Uint8Array;
  /** The result contains views of `bytes`. Throws `INVALID_REQUEST`, or etcd's error for an invalid value. */
  decode(bytes: Uint8Array): T;
  toJson(value: T): JsonObject;
  /** Throws the same errors as `decode`. */
  fromJson(bytes: Uint8Array): T;
}

export class MessageLayout<T extends object> implements Layout<T> {
  readonly #defaults: Properties = {};
  /** Sorted by field number, ascending. */
  readonly #fields: readonly FieldDescriptor[];
  readonly #byNumber: (FieldDescriptor | undefined)[] = [];
  readonly #byName = new Map<string, FieldDescriptor>();
  readonly #fastWrite: ((to: ProtobufWriter, value: T) => void) | undefined;

  /** `fastWrite` is a fast path for the most frequent messages. It writes the same bytes as the table. */
  constructor(fields: ProtobufFieldsOf<T>, kind?: string, fastWrite?: (to: ProtobufWriter, value: T) => void) {
    this.#fastWrite = fastWrite;
    if (kind !== undefined) this.#defaults.kind = kind;
    const entries = Object.entries(fields as Record<string, NumberedField<unknown>>);
    const descriptors = entries.map(([property, [number, field, name = snake(property)]]) => {
      const descriptor = { number, property, name, field };
      this.#defaults[property] = field.absent;
      if (number === 0) return descriptor;
      this.#byNumber[number] = descriptor;
      this.#byName.set(name, descriptor);
      this.#byName.set(camel(name), descriptor);
      return descriptor;
    });
    this.#fields = descriptors.filter(({ number }) => number > 0).sort((a, b) => a.number - b.number);
  }

  /** Omits the fields with a number below `first`. */
  write(to: ProtobufWriter, value: T, first: number = 1): void {
    if (this.#fastWrite !== undefined) {
      this.#fastWrite(to, value);
      return;
    }
    for (const { number, property, field } of this.#fields) {
      if (number < first) continue;
      const part = (value as Properties)[property];
      if (!field.isAbsent(part)) field.write(to, number, part);
    }
  }

  read(from: ProtobufReader): T {
    const value = { ...this.#defaults };
    while (!from.isAtEnd) {
      const tag = from.tag();
      const descriptor = this.#byNumber[tag >>> 3];
      if (descriptor === undefined) from.skipField(tag);
      else value[descriptor.property] = descriptor.field.read(from, tag & 7, value[descriptor.property]);
    }
    return value as T;
  }

  toJson(value: T): JsonObject {
    const json: Record<string, Json> = {};
    for (const { property, name, field } of this.#fields) {
      const part = (value as Properties)[property];
      if (!field.isAbsent(part)) json[name] = field.toJson(part);
    }
    return json;
  }

  readJson(json: Json): T {
    const value = { ...this.#defaults };
    for (const [name, part] of Object.entries(objectOf(json))) {
      const descriptor = this.#byName.get(name);
      if (descriptor === undefined) continue;
      try {
        value[descriptor.property] = descriptor.field.fromJson(part!);
      } catch (error) {
        if (StoreError.is(error)) throw error;
        throw new RangeError(`${name}: ${messageOf(error)}`);
      }
    }
    return value as T;
  }

  blank(): T {
    return { ...this.#defaults } as T;
  }
}

/** A message, or a oneof of messages. */
export interface Layout<T> {
  write(to: ProtobufWriter, value: T): void;
  read(from: ProtobufReader): T;
  toJson(value: T): Json;
  readJson(json: Json): T;
}

/** A nested message. If it is absent, it decodes as an empty one. */
export function part<T extends object>(message: MessageLayout<T>): ProtobufField<T> {
  return { ...optionalNested(message), absent: Object.freeze(message.blank()), isAbsent: () => false };
}

/** A nested message, or `undefined`. */
export function optionalNested<T>(layout: Layout<T>): ProtobufField<T> {
  return {
    absent: undefined as T,
    isAbsent: (value) => value === undefined,
    write(to, number, value) {
      to.uint32(tagOf(number, LENGTH));
      to.nested(layout, value);
    },
    read(from, wire) {
      if (wire !== LENGTH) throw new RangeError(`a message with the wrong wire type: ${wire}`);
      return from.within(() => layout.read(from));
    },
    toJson: (value) => layout.toJson(value),
    fromJson: (json) => layout.readJson(json),
  };
}

/** A nested wrapper message with one field. Quorate has the field without the wrapper. */
export function boxed<T>(number: number, name: string, field: ProtobufField<T>): ProtobufField<T> {
  return { ...optionalNested(box(number, name, field)), absent: field.absent, isAbsent: () => false };
}

/** A wrapper message whose only field is `message`. Quorate has only that inner message. */
export function boxedLayout<T extends object>(name: string, message: MessageLayout<T>): Layout<T> {
  return box(1, name, part(message));
}

function box<T>(number: number, name: string, field: ProtobufField<T>): Layout<T> {
  const message = new MessageLayout<{ value: T }>({ value: [number, field, name] });
  return reshaped(
    message,
    ({ value }) => value,
    (value) => ({ value }),
  );
}

/** Converts between etcd's shape of a message and quorate's. */
export function reshaped<W, T>(layout: Layout<W>, shape: (wire: W) => T, back: (value: T) => W): Layout<T> {
  return {
    write: (to, value) => layout.write(to, back(value)),
    read: (from) => shape(layout.read(from)),
    toJson: (value) => layout.toJson(back(value)),
    readJson: (json) => shape(layout.readJson(json)),
  };
}

type Kinded = { readonly kind: string };

/** Protobuf's "oneof" as a union. */
export type Choices<T extends Kinded> = {
  readonly [K in T["kind"]]: readonly [number: number, name: string, layout: () => Layout<Extract<T, { kind: K }>>];
};

/** `none` supplies the value if no known variant is set. */
export function choice<T extends Kinded>(choices: Choices<T>, none: () => T): Layout<T> {
  // `layout` is a function, because transactions are recursive.
  const entries = Object.entries(choices) as [T["kind"], readonly [number, string, () => Layout<T>]][];
  const byKind = new Map(entries.map(([kind, [number, name, layout]]) => [kind, { number, name, layout }]));
  const byNumber = new Map(entries.map(([, [number, , layout]]) => [number, layout]));
  const byName = new Map(entries.flatMap(([, [, name, layout]]) => [name, camel(name)].map((each) => [each, layout])));
  return {
    write(to, value) {
      const { number, layout } = byKind.get(value.kind)!;
      optionalNested(layout()).write(to, number, value);
    },
    read(from) {
      let value: T | undefined;
      while (!from.isAtEnd) {
        const tag = from.tag();
        const layout = byNumber.get(tag >>> 3);
        if (layout === undefined) from.skipField(tag);
        else value = optionalNested(layout()).read(from, tag & 7, undefined as unknown as T);
      }
      return value ?? none();
    },
    toJson(value) {
      const { name, layout } = byKind.get(value.kind)!;
      return { [name]: layout().toJson(value) };
    },
    readJson(json) {
      for (const [name, part] of Object.entries(objectOf(json))) {
        const layout = byName.get(name);
        if (layout !== undefined && part !== null) return layout().readJson(part!);
      }
      return none();
    },
  };
}

function objectOf(json: Json): JsonObject {
  if (typeof json !== "object" || json === null || Array.isArray(json)) throw new RangeError("not an object");
  return json as JsonObject;
}

export function codecOf<T>(layout: Layout<T>): Codec<T> {
  return {
    encode: (value, prefixBytes) => ProtobufWriter.encode(layout, value, prefixBytes),
    decode: (bytes) => read(() => layout.read(new ProtobufReader(bytes))),
    toJson: (value) => layout.toJson(value) as JsonObject,
    fromJson: (bytes) => read(() => layout.readJson(parseJson(bytes))),
  };
}

/** Turns a decoding error into `INVALID_REQUEST`. */
function read<T>(from: () => T): T {
  try {
    return from();
  } catch (error) {
    throw malformedRequest(error);
  }
}

/** Protobuf's JSON mapping also accepts names in camel case. */
function camel(name: string): string {
  return name.replace(/_([a-z])/g, (_, letter: string) => letter.toUpperCase());
}
