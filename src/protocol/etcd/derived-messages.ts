/**
 * Derives etcd's protobuf messages from quorate's field tables (protocol/fields.ts), whose rows also have etcd's field
 * numbers and names.
 */
import { StoreError } from "../../base/errors.ts";
import { type LeaseId, NO_LEASE, type Revision } from "../../base/ids.ts";
import { type AnyCompare, compare, memberInfo, narrowed, keyValue as ownKeyValue } from "../common-messages.ts";
import { type Field, type FieldRows, type FieldsOf, fieldIn, type Messages, rowsOf, snake } from "../fields.ts";
import type { KeyValue, Member } from "../key-value.ts";
import { REQUESTS, RESULTS } from "../request-table.ts";
import type { Compare } from "../requests.ts";
import {
  boolean,
  bytes,
  count,
  integer,
  lease,
  listOf,
  member,
  oneOf,
  optional,
  type ProtobufField,
  revision,
  text,
  uint32,
  url,
} from "./fields.ts";
import {
  boxed,
  type Choices,
  choice,
  type Layout,
  MessageLayout,
  type NumberedField,
  optionalNested,
  type ProtobufFieldsOf,
  part,
  reshaped,
} from "./message.ts";
import { LENGTH, type ProtobufWriter, tagOf, VARINT } from "./protobuf.ts";

/** Within a transaction, the header of a result has only the revision. For a nested transaction it is empty. */
const revisionHeader = boxed(3, "revision", revision);
const emptyHeader = boxed<Revision>(3, "revision", { ...revision, isAbsent: () => true });

const SCALARS: Readonly<Record<string, ProtobufField<never>>> = {
  bytes,
  text,
  url,
  boolean,
  int64: integer,
  uint64: count,
  uint32,
  id: member,
  lease,
  leaseStatus: boxed<LeaseId>(1, "ID", lease),
  header: revisionHeader,
  noHeader: emptyHeader,
} as unknown as Readonly<Record<string, ProtobufField<never>>>;

const layouts = new Map<FieldRows, Layout<never>>();

function layoutFor(rows: FieldRows): Layout<never> {
  const known =
    layouts.get(rows) ??
    (new MessageLayout<object>(entriesOf<object>(rows as FieldsOf<object>)) as unknown as Layout<never>);
  layouts.set(rows, known);
  return known;
}

/** Built once for each kind and cached, because transactions are recursive. */
const byKind = new Map<unknown, MessageLayout<{ readonly kind: string }>>();

export function messageOfKind<M extends { readonly kind: string }>(
  messages: Messages<M>,
  kind: M["kind"],
): MessageLayout<M> {
  const row = messages.table[kind];
  const known = byKind.get(row) ?? new MessageLayout<M>(entriesOf(row[1]) as unknown as ProtobufFieldsOf<M>, kind);
  byKind.set(row, known as unknown as MessageLayout<{ readonly kind: string }>);
  return known as unknown as MessageLayout<M>;
}

export function entriesOf<T>(fields: FieldsOf<T>): ProtobufFieldsOf<T> {
  const entries = Object.entries(rowsOf(fields)).map(([property, row]): [string, NumberedField<never>] => {
    const field = fieldFor(fieldIn(row));
    return [property, Array.isArray(row) ? [row[0], field, row[2]] : [0, field]];
  });
  return Object.fromEntries(entries) as unknown as ProtobufFieldsOf<T>;
}

function fieldFor({ form, isOptional }: Field<never>): ProtobufField<never> {
  let field: ProtobufField<never>;
  if (typeof form === "string") field = SCALARS[form]!;
  else if ("words" in form) {
    const { words, errorCode } = form;
    field = oneOf(words, errorCode && (() => new StoreError(errorCode))) as ProtobufField<never>;
  } else if ("listOf" in form) field = listOf(fieldFor(form.listOf)) as ProtobufField<never>;
  else if ("choice" in form) return optionalNested(operation(form.choice, form.kinds));
  else {
    const message = layoutFor(form.rows);
    return isOptional || !(message instanceof MessageLayout)
      ? optionalNested(message)
      : (part(message) as unknown as ProtobufField<never>);
  }
  return isOptional ? (optional(field) as ProtobufField<never>) : field;
}

/** An operation of a transaction, or its result. */
function operation(name: "request" | "response", kinds: readonly string[]): Layout<never> {
  const messages = (name === "request" ? REQUESTS : RESULTS) as unknown as Messages<{ readonly kind: string }>;
  const choices = kinds.map((kind, i) => [
    kind,
    [i + 1, `${name}_${snake(kind)}`, () => messageOfKind(messages, kind)],
  ]);
  return choice(Object.fromEntries(choices) as Choices<{ readonly kind: string }>, () => {
    // etcd's error for a missing operation.
    throw name === "request" ? new StoreError("KEY_NOT_FOUND") : new RangeError("a result of no operation");
  }) as Layout<never>;
}

// --- messages with hand-written codecs ---

function rowsIn({ form }: Field<never>): FieldRows {
  return (form as { readonly rows: FieldRows }).rows;
}

function writeKeyValue(
  to: ProtobufWriter,
  { key, createRevision, modRevision, version, value, lease }: KeyValue,
): void {
  if (key.length > 0) to.uint32(tagOf(1, LENGTH)).bytes(key);
  if (createRevision !== 0) to.uint32(tagOf(2, VARINT)).int64(createRevision);
  if (modRevision !== 0) to.uint32(tagOf(3, VARINT)).int64(modRevision);
  if (version !== 0) to.uint32(tagOf(4, VARINT)).int64(version);
  if (value.length > 0) to.uint32(tagOf(5, LENGTH)).bytes(value);
  if (lease !== NO_LEASE) {
    to.uint32(tagOf(6, VARINT));
    to.id(lease);
  }
}

const keyValueRows = rowsIn(ownKeyValue as unknown as Field<never>);
export const KEY_VALUE: MessageLayout<KeyValue> = new MessageLayout<KeyValue>(
  entriesOf(keyValueRows as unknown as FieldsOf<KeyValue>),
  undefined,
  writeKeyValue,
);
layouts.set(keyValueRows, KEY_VALUE as unknown as Layout<never>);
export const keyValue: ProtobufField<KeyValue> = part(KEY_VALUE);
export const optionalKeyValue: ProtobufField<KeyValue | undefined> = optionalNested(
  KEY_VALUE as Layout<KeyValue | undefined>,
);

const compareRows = rowsIn(compare as unknown as Field<never>);
const ANY_COMPARE = new MessageLayout<AnyCompare>(entriesOf(compareRows as unknown as FieldsOf<AnyCompare>));
const COMPARE = reshaped<AnyCompare, Compare>(ANY_COMPARE, narrowed, (compare) => compare);
layouts.set(compareRows, COMPARE as Layout<never>);

export const MEMBER: MessageLayout<Member> = layoutFor(
  rowsIn(memberInfo as unknown as Field<never>),
) as unknown as MessageLayout<Member>;
