/**
 * Field codecs for etcd's messages: protobuf for gRPC, and JSON for the gateway. A message is a table of fields with
 * quorate's names, so a request decodes directly into quorate's own request type.
 */
import { EMPTY } from "../../base/bytes.ts";
import type { ClusterId, LeaseId, MemberId, Revision } from "../../base/ids.ts";
import { snake } from "../fields.ts";
import { httpUrl, webSocketUrl } from "../urls.ts";
import type { WatchId } from "../watch.ts";
import { fromBase64, type Json } from "./json.ts";
import { LENGTH, type ProtobufReader, type ProtobufWriter, tagOf, VARINT } from "./protobuf.ts";

export interface ProtobufField<T> {
  /** The value of a field that was not sent. */
  readonly absent: T;
  /** Whether a list of this type may use protobuf's packed encoding. */
  readonly packs?: boolean;
  /** True for the default value, which is not sent. */
  isAbsent(value: T): boolean;
  /** Writes the value with its tag. A list has a tag for each element. */
  write(to: ProtobufWriter, number: number, value: T): void;
  /** `before` is the value so far, because the elements of a list arrive one by one. */
  read(from: ProtobufReader, wire: number, before: T): T;
  toJson(value: T): Json;
  /** Throws `RangeError` or `StoreError`. */
  fromJson(json: Json): T;
}

interface Scalar<T> {
  readonly absent: T;
  readonly wire: typeof VARINT | typeof LENGTH;
  write(to: ProtobufWriter, value: T): void;
  read(from: ProtobufReader): T;
  toJson(value: T): Json;
  fromJson(json: Json): T;
  isAbsent?(value: T): boolean;
}

function scalar<T>({ absent, wire, write, read, toJson, fromJson, isAbsent }: Scalar<T>): ProtobufField<T> {
  return {
    absent,
    packs: wire === VARINT,
    isAbsent: isAbsent ?? ((value) => value === absent),
    write(to, number, value) {
      to.uint32(tagOf(number, wire));
      write(to, value);
    },
    read(from, found) {
      if (found !== wire) throw new RangeError(`a field with the wrong wire type: ${found}`);
      return read(from);
    },
    toJson,
    fromJson: (json) => (json === null ? absent : fromJson(json)),
  };
}

const U64_MAX = 0xffff_ffff_ffff_ffffn;

/**
 * Loses no precision, because `parseJson` returns long integers as strings. A number with an exponent arrives as a
 * double. `String` restores its digits, where `BigInt` would turn 1.7990676001235e18 into 1799067600123500032.
 */
function bigintOf(json: Json): bigint {
  const digits = typeof json === "number" ? String(json) : json;
  if (typeof digits === "string" && /^-?\d{1,20}$/.test(digits)) return BigInt(digits);
  throw new RangeError("not an integer");
}

function signedOf(json: Json): bigint {
  const value = bigintOf(json);
  if (BigInt.asIntN(64, value) !== value) throw new RangeError("beyond 64 bits");
  return value;
}

function unsignedOf(json: Json): bigint {
  const value = bigintOf(json);
  if (value < 0n || value > U64_MAX) throw new RangeError("beyond 64 bits");
  return value;
}

/** No counter of a store exceeds 2^53 - 1, so larger numbers are clamped to that. */
function saturated(value: bigint): number {
  const number = Number(value);
  return Math.max(Number.MIN_SAFE_INTEGER, Math.min(Number.MAX_SAFE_INTEGER, number));
}

const number = { absent: 0, wire: VARINT, write: (to: ProtobufWriter, value: number) => to.int64(value) } as const;

/** int64, as a number. */
export const integer: ProtobufField<number> = scalar({
  ...number,
  read: (from) => from.integer(),
  toJson: String,
  fromJson: (json) => saturated(signedOf(json)),
});

/** uint64, as a number. */
export const count: ProtobufField<number> = scalar({
  ...number,
  read: (from) => from.count(),
  toJson: String,
  fromJson: (json) => saturated(unsignedOf(json)),
});

/** uint32. */
export const uint32: ProtobufField<number> = scalar({
  ...number,
  read: (from) => from.uint32(),
  toJson: (value) => value,
  fromJson: (json) => Number(BigInt.asUintN(32, unsignedOf(json))),
});

const id = { absent: 0n, wire: VARINT, write: (to: ProtobufWriter, value: bigint) => to.id(value) } as const;
const unsignedId = scalar<bigint>({
  ...id,
  read: (from) => BigInt.asUintN(64, from.signedId()),
  toJson: String,
  fromJson: unsignedOf,
});
const signedId = scalar<bigint>({ ...id, read: (from) => from.signedId(), toJson: String, fromJson: signedOf });

// Any number is accepted here. A request for an id that does not exist finds nothing.
export const revision = integer as ProtobufField<Revision>;
export const member = unsignedId as ProtobufField<MemberId>;
export const cluster = unsignedId as ProtobufField<ClusterId>;
export const lease = signedId as ProtobufField<LeaseId>;

function watchIdOf(value: bigint): WatchId {
  const number = Number(value);
  return Number.isSafeInteger(number) ? number : value;
}

/** int64, exact. */
export const watchId: ProtobufField<WatchId> = scalar<WatchId>({
  absent: 0,
  wire: VARINT,
  write: (to, value) => (typeof value === "bigint" ? to.id(value) : to.int64(value)),
  read: (from) => watchIdOf(from.signedId()),
  toJson: String,
  fromJson: (json) => watchIdOf(signedOf(json)),
});

export const boolean: ProtobufField<boolean> = scalar({
  absent: false,
  wire: VARINT,
  write: (to, value) => to.bool(value),
  read: (from) => from.bool(),
  toJson: (value) => value,
  fromJson(json) {
    if (typeof json !== "boolean") throw new RangeError("not true or false");
    return json;
  },
});

export const bytes: ProtobufField<Uint8Array> = scalar({
  absent: EMPTY,
  isAbsent: (value) => value.length === 0,
  wire: LENGTH,
  write: (to, value) => to.bytes(value),
  read: (from) => from.bytes(),
  toJson: (bytes) => bytes.toBase64(),
  fromJson: (json) => fromBase64(textOf(json)),
});

const plainText: Scalar<string> = {
  absent: "",
  wire: LENGTH,
  write: (to, value) => to.text(value),
  read: (from) => from.text(),
  toJson: (value) => value,
  fromJson: textOf,
};
export const text: ProtobufField<string> = scalar(plainText);

/** A member's URL. etcd's clients see `http` where quorate has `ws`. */
export const url: ProtobufField<string> = scalar({
  ...plainText,
  write: (to, value) => to.text(httpUrl(value)),
  read: (from) => webSocketUrl(from.text()),
  toJson: httpUrl,
  fromJson: (json) => webSocketUrl(textOf(json)),
});

function textOf(json: Json): string {
  if (typeof json !== "string") throw new RangeError("not a string");
  return json;
}

/**
 * An enum: quorate's names with etcd's numbers. JSON has the names in upper case. If no name has the number 0, a 0
 * decodes to `undefined`. Any other unknown value throws the error that `makeError` returns.
 */
export function oneOf<W extends string>(
  numbers: Readonly<Record<W, number>>,
  makeError: () => Error = () => new RangeError("unknown enum value"),
): ProtobufField<W> {
  const words: (W | undefined)[] = [undefined];
  const names = ["NONE"];
  for (const [word, number] of Object.entries<number>(numbers) as [W, number][]) {
    words[number] = word;
    names[number] = snake(word).toUpperCase();
  }
  const wordOf = (number: number): W => {
    const word = words[number];
    if (word === undefined && number !== 0) throw makeError();
    return word as W;
  };
  return scalar({
    absent: words[0] as W,
    wire: VARINT,
    write: (to, word) => to.int32(numbers[word]),
    read: (from) => wordOf(from.int32()),
    toJson: (word) => names[numbers[word]]!,
    fromJson: (json) => wordOf(typeof json === "number" ? json : names.indexOf(textOf(json))),
  });
}

/** Undefined for an absent field and for the default value: protobuf does not distinguish them. */
export function optional<T>(field: ProtobufField<T>): ProtobufField<T | undefined> {
  const some = (value: T): T | undefined => (field.isAbsent(value) ? undefined : value);
  return {
    absent: undefined,
    isAbsent: (value) => value === undefined || field.isAbsent(value),
    write: (to, number, value) => field.write(to, number, value!),
    read: (from, wire, before) => some(field.read(from, wire, before ?? field.absent)),
    toJson: (value) => field.toJson(value!),
    fromJson: (json) => some(field.fromJson(json)),
  };
}

export function listOf<T>(field: ProtobufField<T>): ProtobufField<readonly T[]> {
  const none: readonly T[] = Object.freeze([]);
  return {
    absent: none,
    isAbsent: (values) => values.length === 0,
    write(to, number, values) {
      for (const value of values) field.write(to, number, value);
    },
    read(from, wire, before) {
      const values = before === none ? [] : (before as T[]);
      if (wire === LENGTH && field.packs === true) {
        from.within(() => {
          while (!from.isAtEnd) values.push(field.read(from, VARINT, field.absent));
        });
      } else values.push(field.read(from, wire, field.absent));
      return values;
    },
    toJson: (values) => values.map((value) => field.toJson(value)),
    fromJson(json) {
      if (json === null) return none;
      if (!Array.isArray(json)) throw new RangeError("not a list");
      return json.map((value: Json) => field.fromJson(value));
    },
  };
}
