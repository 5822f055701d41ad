/** Long responses, as protobuf or as JSON, in steps. The usual codecs handle all but their key-values. */
import { concatBytes, EMPTY } from "../../base/bytes.ts";
import { NO_LEASE } from "../../base/ids.ts";
import { varintOf, writeField } from "../../base/varint.ts";
import { chunksIn, countIn, viewsOf, withKeyValues } from "../chunked-results.ts";
import { type Chunk, ChunkCursor } from "../chunks.ts";
import type { KeyValue } from "../key-value.ts";
import type { Response, Result } from "../responses.ts";
import { StoredKeyValue } from "../stored-key-value.ts";
import { KEY_VALUE, keyValue } from "./derived-messages.ts";
import type { Codec } from "./message.ts";
import { LENGTH, ProtobufReader, tagOf, VARINT } from "./protobuf.ts";

/** The fields `kvs` of a range, `prev_kvs` of a delete, and `responses` of a transaction. */
const LISTS: Readonly<Record<string, number>> = { range: tagOf(2, LENGTH), deleteRange: tagOf(3, LENGTH) };
const RESPONSES = tagOf(3, LENGTH);
/** By their field number in one of these responses. */
const OPS = ["", "range", "put", "deleteRange", "txn"];
/** A step decodes 8 KiB. */
const STEP_BITS = 13;
/** Protobuf takes at most this many bytes more for a key-value than msgpack does. */
const MORE_BYTES = 16;

/** Returns the parts of one message. Yields after each chunk, and frees it. */
export function protobufChunks(
  codec: Codec<Response>,
  { header, result }: Response,
): Generator<undefined, Uint8Array[], undefined> {
  return filled(codec.encode({ header, result: withKeyValues(result) }), result);
}

/** `message` is `result` without its key-values. Protobuf allows fields in any order, so they can follow it. */
function* filled(message: Uint8Array, result: Result): Generator<undefined, Uint8Array[], undefined> {
  if (result.kind === "range" || result.kind === "deleteRange") {
    const parts = [message];
    for (const chunk of chunksIn(result)) {
      parts.push(protobufOf(chunk, LISTS[result.kind]!));
      chunk.free();
      yield;
    }
    return parts;
  }
  if (result.kind !== "txn") return [message];
  const parts: Uint8Array[] = [];
  for (let from = new ProtobufReader(message), i = 0; !from.isAtEnd;) {
    const [start, tag] = [from.pos, from.tag()];
    if (tag === RESPONSES) {
      const choice = new ProtobufReader(from.bytes());
      const op = nested(choice.tag(), yield* filled(choice.bytes(), result.results[i++]!));
      for (const part of nested(RESPONSES, op)) parts.push(part);
    } else {
      from.skipField(tag);
      parts.push(message.subarray(start, from.pos));
    }
  }
  return parts;
}

/** Decodes the response to a request of this kind, with the key-values that the application gets. Throws if it is malformed. */
export function* decodeInSteps<R extends Response>(
  codec: Codec<R>,
  message: Uint8Array,
  kind: string,
): Generator<undefined, R, undefined> {
  const lists: KeyValue[][] = [];
  const rest = codec.decode(concatBytes(yield* emptied(message, kind, lists)));
  return { ...rest, result: withKeyValues(rest.result, () => lists.shift()!) };
}

/** The reverse of `filled`. Moves the key-values to `lists`, in the order of `listsOf`. */
function* emptied(
  message: Uint8Array,
  kind: string,
  lists: KeyValue[][],
): Generator<undefined, Uint8Array[], undefined> {
  const [list, kvs, parts] = [LISTS[kind], [] as KeyValue[], [] as Uint8Array[]];
  if (list !== undefined) lists.push(kvs);
  for (const from = new ProtobufReader(message); !from.isAtEnd;) {
    const start = from.pos;
    const tag = from.tag();
    if (tag === list) kvs.push(new StoredKeyValue(keyValue.read(from, LENGTH, keyValue.absent)));
    else if (kind === "txn" && tag === RESPONSES) {
      const choice = new ProtobufReader(from.bytes());
      const op = choice.tag();
      parts.push(
        concatBytes(nested(RESPONSES, nested(op, yield* emptied(choice.bytes(), OPS[op >>> 3] ?? "", lists)))),
      );
    } else {
      from.skipField(tag);
      parts.push(message.subarray(start, from.pos));
    }
    if (start >>> STEP_BITS !== from.pos >>> STEP_BITS) yield;
  }
  return parts;
}

function nested(tag: number, parts: readonly Uint8Array[]): Uint8Array[] {
  const length = parts.reduce((sum, part) => sum + part.length, 0);
  return [Uint8Array.of(tag, ...varintOf(BigInt(length))), ...parts];
}

/** The key-values as a repeated field, without an object for each. */
function protobufOf(chunk: Chunk, tag: number): Uint8Array {
  const to = new Uint8Array(chunk.size + MORE_BYTES * chunk.count);
  let at = 0;
  for (const kv = new ChunkCursor(chunk.keyValues); kv.next();) {
    const { bytes, keyAt, keyLength, create, main, version, valueAt, valueLength, lease } = kv;
    const leaseField = lease === NO_LEASE ? EMPTY : Uint8Array.of(tagOf(6, VARINT), ...varintOf(lease));
    const numbers = sizeOf(keyLength) + sizeOf(create) + sizeOf(main) + sizeOf(version) + sizeOf(valueLength);
    at = writeField(to, at, tag, numbers + keyLength + valueLength + leaseField.length);
    at = writeField(to, at, tagOf(1, LENGTH), keyLength);
    for (let i = 0; i < keyLength; i++) to[at++] = bytes[keyAt + i]!;
    at = writeField(to, at, tagOf(2, VARINT), create);
    at = writeField(to, at, tagOf(3, VARINT), main);
    at = writeField(to, at, tagOf(4, VARINT), version);
    at = writeField(to, at, tagOf(5, LENGTH), valueLength);
    if (valueLength > 0) to.set(bytes.subarray(valueAt, valueAt + valueLength), at);
    at += valueLength;
    for (let i = 0; i < leaseField.length; i++) to[at++] = leaseField[i]!;
  }
  return to.subarray(0, at);
}

/** The size of what `writeField` writes. */
function sizeOf(n: number): number {
  let size = n === 0 ? 0 : 1;
  for (let limit = 1; limit <= n; limit *= 0x80) size++;
  return size;
}

/** The JSON before, between and after the key-values of the lists that have any. */
export function jsonAroundLists(codec: Codec<Response>, { header, result }: Response): string[] {
  const marked = withKeyValues(result, (list) => (countIn(list) > 0 ? [keyValue.absent] : []));
  // An empty key-value is `{}`. Keys and values are in base64, so no user's text can look like this.
  return JSON.stringify(codec.toJson({ header, result: marked })).split(/(?<=kvs":\[)\{\}/);
}

/** The parts of one JSON text. They can be iterated several times. */
export function jsonChunks(around: readonly string[], lists: readonly Iterable<Chunk>[]): Iterable<string> {
  return {
    *[Symbol.iterator]() {
      for (const [i, chunks] of lists.entries()) {
        let before = around[i]!;
        for (const chunk of chunks) {
          yield before + JSON.stringify(viewsOf([chunk]).map((kv) => KEY_VALUE.toJson(kv))).slice(1, -1);
          before = ",";
        }
      }
      yield around.at(-1)!;
    },
  };
}
