/**
 * The output of `-w json`, as etcdctl prints it: Go's JSON encoding of etcd's structs (etcd-semantics 14.3). Field
 * names and order come from each message's field table. etcd's JSON gateway differs: it encodes numbers as strings.
 * We know of no library for Go's encoding.
 */
import { formatId } from "../../base/ids.ts";
import { keyValue, RESPONSE_HEADER } from "../../protocol/common-messages.ts";
import { type Field, type FieldRows, type FieldsOf, rowsOf, snake } from "../../protocol/fields.ts";
import type { KeyValue, ResponseHeader } from "../../protocol/key-value.ts";
import { RESULTS } from "../../protocol/request-table.ts";
import type { OpResult, Response, Result } from "../../protocol/responses.ts";

/** Undefined fields are omitted. */
export type Json = bigint | number | string | boolean | null | EncodedJson | readonly Json[] | JsonObject;
export interface JsonObject {
  readonly [name: string]: Json | undefined;
}

/** A value that is JSON text already. */
class EncodedJson {
  readonly text: string;

  constructor(text: string) {
    this.text = text;
  }
}

/** 64-bit integers stay exact, and HTML-sensitive characters are escaped. */
export function goJson(value: Json): string {
  if (typeof value === "bigint") return String(value);
  if (typeof value !== "object" || value === null) {
    return JSON.stringify(value).replace(
      /[<>&\u2028\u2029]/g,
      (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`,
    );
  }
  if (value instanceof EncodedJson) return value.text;
  if (isList(value)) return `[${value.map(goJson).join(",")}]`;
  let fields = "";
  for (const [name, each] of Object.entries(value)) {
    if (each !== undefined) fields += `${fields === "" ? "" : ","}"${name}":${goJson(each)}`;
  }
  return `{${fields}}`;
}

function isList(value: Json): value is readonly Json[] {
  return Array.isArray(value);
}

/** Go's `omitempty`: omits empty values, but not empty structs. */
export function omitEmpty(value: Json | undefined): Json | undefined {
  return value && (!isList(value) || value.length > 0) ? value : undefined;
}

/** With `hexIds`, member and cluster ids are hexadecimal strings. */
export function responseJson({ header, result }: Response, hexIds?: boolean): JsonObject {
  const first = { header: headerJson(header, hexIds) };
  return { ...first, ...resultJson(result, hexIds), ...first };
}

export function headerJson(header: ResponseHeader, hexIds?: boolean): JsonObject {
  return rowsJson(rowsOf(RESPONSE_HEADER), header, hexIds);
}

function resultJson(result: Result, hexIds?: boolean): JsonObject {
  return rowsJson(rowsOf(RESULTS.table[result.kind][1] as FieldsOf<Result>), result, hexIds);
}

interface JsonField {
  readonly number: number;
  readonly name: string;
  readonly property: string;
  readonly field: Field<never>;
}

/** Sorted once per message type and cached, because a range has many key-values. */
const jsonFields = new Map<FieldRows, readonly JsonField[]>();

/** Omits the fields that only quorate has. */
function jsonFieldsOf(rows: FieldRows): readonly JsonField[] {
  const found = Object.entries(rows).flatMap(([property, row]) => {
    if (!("length" in row)) return [];
    const [number, field, name = snake(property)] = row;
    return [{ number, name, property, field }];
  });
  return found.sort((a, b) => a.number - b.number);
}

function rowsJson(rows: FieldRows, message: object, hexIds?: boolean): JsonObject {
  const known = jsonFields.get(rows) ?? jsonFieldsOf(rows);
  jsonFields.set(rows, known);
  const json: Record<string, Json | undefined> = {};
  for (const { name, property, field } of known) {
    const value = (message as Readonly<Record<string, unknown>>)[property];
    if (value !== undefined) json[name] = omitEmpty(fieldJson(field, value as never, hexIds));
  }
  return json;
}

export function fieldJson<T>({ form }: Field<T>, value: T, hexIds?: boolean): Json {
  if (form === "bytes") return (value as Uint8Array).toBase64();
  if (form === "id" && hexIds === true) return formatId(value as bigint);
  if (form === "header") return { revision: omitEmpty(value as number) };
  if (form === "noHeader") return {};
  if (typeof form === "string") return value as Json;
  if ("words" in form) return form.words[value as string]!;
  if ("listOf" in form && form.listOf === keyValue) return keyValuesJson(value as readonly KeyValue[]);
  if ("listOf" in form) return (value as readonly never[]).map((each) => fieldJson(form.listOf, each, hexIds));
  if ("rows" in form) return rowsJson(form.rows, value as object, hexIds);
  const result = value as OpResult;
  return { Response: { [`response_${snake(result.kind)}`]: resultJson(result) } };
}

/** Key-values are joined this many at a time, so that the parts of their text are garbage early. */
const JOINED_KEY_VALUES = 256;

/** A fast path for large ranges, with the same output as the field table. Base64 needs no escaping. */
function keyValuesJson(kvs: readonly KeyValue[]): Json {
  if (kvs.length === 0) return [];
  let text = "";
  for (let at = 0; at < kvs.length; at += JOINED_KEY_VALUES) {
    const joined = kvs
      .slice(at, at + JOINED_KEY_VALUES)
      .map(keyValueText)
      .join(",");
    text += at === 0 ? joined : `,${joined}`;
  }
  return new EncodedJson(`[${text}]`);
}

function keyValueText(kv: KeyValue): string {
  const { key, createRevision, modRevision, version, value, lease } = kv;
  if (!(key.length && createRevision && modRevision && version)) return goJson(fieldJson(keyValue, kv));
  const head = `"key":"${key.toBase64()}","create_revision":${createRevision},"mod_revision":${modRevision},"version":${version}`;
  return `{${head}${value.length > 0 ? `,"value":"${value.toBase64()}"` : ""}${lease === 0n ? "" : `,"lease":${lease}`}}`;
}
