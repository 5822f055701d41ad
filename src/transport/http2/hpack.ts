/** HPACK, the header compression of HTTP/2 (RFC 7541). Malformed input throws `RangeError`. */
import { EMPTY, toByteString } from "../../base/bytes.ts";
import type { Headers } from "../http-exchange.ts";

/** The connection-specific headers of HTTP/1.1. HTTP/2 forbids them. */
export const CONNECTION_HEADERS: ReadonlySet<string> = new Set([
  "connection",
  "keep-alive",
  "proxy-connection",
  "transfer-encoding",
  "upgrade",
]);

export interface HeaderField {
  readonly name: string;
  readonly value: string;
  /** The size by which RFC 7541 counts the field in a table. */
  readonly size: number;
  /** Whether HTTP/2 allows the name and the value. Cached, because a field in a table is used many times. */
  readonly isValid: boolean;
  readonly hasValidName: boolean;
}

/** The protocol's default size of a table. */
const TABLE_BYTES = 4_096;
const FIELD_BYTES = 32;

/** The static table (RFC 7541, appendix A): each name, then a space and its value if it has one. */
const STATIC: readonly HeaderField[] = (
  ":authority|:method GET|:method POST|:path /|:path /index.html|:scheme http|:scheme https|:status 200|:status 204|:status 206|" +
  ":status 304|:status 400|:status 404|:status 500|accept-charset|accept-encoding gzip, deflate|accept-language|accept-ranges|" +
  "accept|access-control-allow-origin|age|allow|authorization|cache-control|content-disposition|content-encoding|" +
  "content-language|content-length|content-location|content-range|content-type|cookie|date|etag|expect|expires|from|host|" +
  "if-match|if-modified-since|if-none-match|if-range|if-unmodified-since|last-modified|link|location|max-forwards|" +
  "proxy-authenticate|proxy-authorization|range|referer|refresh|retry-after|server|set-cookie|strict-transport-security|" +
  "transfer-encoding|user-agent|vary|via|www-authenticate"
)
  .split("|")
  .map((text) => {
    const [name = "", ...value] = text.split(" ");
    return fieldOf(name, value.join(" "));
  });

function fieldOf(name: string, value: string, hasValidName = /^:?[!#-'*+\-.0-9^-z|~]+$/.test(name)): HeaderField {
  const isValid = hasValidName && !/^[ \t]|[\0\r\n]|[ \t]$/.test(value);
  return { name, value, size: name.length + value.length + FIELD_BYTES, isValid, hasValidName };
}

/**
 * The Huffman code (appendix B): the number of bits in each byte's code, as a digit in base 36. The last digit is for
 * the end-of-string symbol. Codes of the same length are consecutive numbers, so the lengths are enough.
 */
const CODE_LENGTHS =
  "dnsssssssoussussssssssusssssssss6aacd68baa8b8666555666666678f6cad67777777777777777777777878djde6f56565666577666567655677777fbeds" +
  "kmkkmmmnmnnnnnonoomnonnnnlmnmnnomlkmmnnlnmmolmnnllmlnmnnkmmmnmmnqqkjmnmpqqqrrqopjlqrrqrollqqsrrrkoklmllnmmppooqnqrqqrrrrrsrrrrrqu";
const END_OF_TEXT = 256;
/** Built lazily, because that takes milliseconds, and most applications never read HTTP/2. */
let cachedTree: Int16Array | undefined;

/** The code as a binary tree: node `n` has its children at `2n` and `2n + 1`. A child is a node, or `~byte`. */
function huffmanTree(): Int16Array {
  const lengths = [...CODE_LENGTHS].map((digit) => Number.parseInt(digit, 36));
  const tree = new Int16Array(2 * END_OF_TEXT);
  let nodes = 1;
  let code = 0;
  for (let length = 1; length <= 30; length++, code *= 2) {
    for (let symbol = 0; symbol <= END_OF_TEXT; symbol++) {
      if (lengths[symbol] !== length) continue;
      let at = 0;
      for (let bit = length - 1; bit > 0; bit--) {
        const side = 2 * at + ((code >> bit) & 1);
        if (tree[side] === 0) tree[side] = nodes++;
        at = tree[side]!;
      }
      tree[2 * at + (code & 1)] = ~symbol;
      code += 1;
    }
  }
  return tree;
}

function huffmanText(bytes: Uint8Array, from: number, to: number): string {
  const tree = (cachedTree ??= huffmanTree());
  // The shortest code has five bits.
  const text = new Uint8Array(Math.ceil(((to - from) * 8) / 5));
  let length = 0;
  let node = 0;
  /** The number of bits since the last symbol, and whether they are all ones, as the padding at the end must be. */
  let bits = 0;
  let isPadding = true;
  for (let at = from; at < to; at++) {
    for (let bit = 7; bit >= 0; bit--) {
      const one = (bytes[at]! >> bit) & 1;
      node = tree[2 * node + one]!;
      bits += 1;
      isPadding &&= one === 1;
      if (node >= 0) continue;
      if (~node === END_OF_TEXT) throw new RangeError("an end-of-string symbol within a string");
      text[length++] = ~node;
      node = bits = 0;
      isPadding = true;
    }
  }
  if (bits > 7 || !isPadding) throw new RangeError("a string with malformed padding");
  return toByteString(text.subarray(0, length));
}

export class HpackDecoder {
  /** Oldest first. */
  readonly #table: HeaderField[] = [];
  #tableBytes = 0;
  #tableMax = TABLE_BYTES;
  #bytes: Uint8Array = EMPTY;
  #at = 0;
  #end = 0;

  /** If this throws, the connection must be closed, because the table may now differ from the sender's. */
  decode(bytes: Uint8Array, from: number, to: number): HeaderField[] {
    this.#bytes = bytes;
    this.#at = from;
    this.#end = to;
    try {
      return this.#fields();
    } finally {
      // The bytes may be a view of a large buffer, which no budget counts.
      this.#bytes = EMPTY;
    }
  }

  #fields(): HeaderField[] {
    const fields: HeaderField[] = [];
    let isFirst = true;
    while (this.#at < this.#end) {
      const byte = this.#bytes[this.#at]!;
      if (byte >= 0x80) {
        fields.push(this.#field(this.#integer(7)));
      } else if (byte >= 0x40) {
        const field = this.#literal(6);
        this.#evict(this.#tableMax - field.size);
        if (field.size <= this.#tableMax) {
          this.#table.push(field);
          this.#tableBytes += field.size;
        }
        fields.push(field);
      } else if (byte >= 0x20) {
        if (!isFirst) throw new RangeError("the table's size changes within a block");
        const size = this.#integer(5);
        if (size > TABLE_BYTES) throw new RangeError("a table that is too large");
        this.#tableMax = size;
        this.#evict(size);
        continue;
      } else {
        fields.push(this.#literal(4));
      }
      isFirst = false;
    }
    return fields;
  }

  #evict(maxBytes: number): void {
    while (this.#tableBytes > maxBytes && this.#table.length > 0) this.#tableBytes -= this.#table.shift()!.size;
  }

  #field(index: number): HeaderField {
    const field =
      index <= STATIC.length ? STATIC[index - 1] : this.#table[this.#table.length - (index - STATIC.length)];
    if (field === undefined) throw new RangeError("no such field");
    return field;
  }

  #literal(prefixBits: number): HeaderField {
    const index = this.#integer(prefixBits);
    if (index === 0) return fieldOf(this.#text(), this.#text());
    // One byte may stand for a name of 4 KiB, so do not check that name again.
    const { name, hasValidName } = this.#field(index);
    return fieldOf(name, this.#text(), hasValidName);
  }

  #text(): string {
    const isPacked = this.#bytes[this.#at]! >= 0x80;
    const length = this.#integer(7);
    const from = this.#at;
    const to = from + length;
    if (to > this.#end) throw new RangeError("a string beyond the end of the block");
    this.#at = to;
    return isPacked ? huffmanText(this.#bytes, from, to) : toByteString(this.#bytes.subarray(from, to));
  }

  #integer(prefixBits: number): number {
    const most = (1 << prefixBits) - 1;
    let value = this.#next() & most;
    if (value < most) return value;
    // 28 bits are enough for every number in a block.
    for (let shift = 0; shift <= 21; shift += 7) {
      const byte = this.#next();
      value += (byte & 0x7f) << shift;
      if (byte < 0x80) return value;
    }
    throw new RangeError("a number that is too large");
  }

  #next(): number {
    if (this.#at >= this.#end) throw new RangeError("a truncated header block");
    return this.#bytes[this.#at++]!;
  }
}

/** The index of the first field with each name in the static table. */
const NAME_INDEXES = new Map(STATIC.map(({ name }, i): [string, number] => [name, i + 1]).reverse());
/** The index of each status in the static table. */
const STATUS_INDEXES = new Map(STATIC.flatMap(({ name, value }, i) => (name === ":status" ? [[value, i + 1]] : [])));

/** An encoder keeps no larger buffer, because no budget counts it. An error message may quote a long request. */
const ENCODER_BYTES = 512;

export class HpackEncoder {
  #bytes = new Uint8Array(ENCODER_BYTES);
  #at = 0;
  /**
   * The fields in the other side's dynamic table, by name and value, each with its position in insertion order. Only
   * fields with these names are inserted, and only while there is capacity. So no field is ever evicted.
   */
  readonly #sent: ReadonlyMap<string, Map<string, number>> = new Map([
    ["content-type", new Map()],
    ["grpc-status", new Map()],
  ]);
  #count = 0;
  #tableBytes = 0;
  #tableMax = TABLE_BYTES;
  #hasNewSize = false;

  /** Limits the other side's table. Ignores larger sizes, because the table holds only a few fields. */
  limit(bytes: number): void {
    if (bytes >= this.#tableMax) return;
    this.#tableMax = bytes;
    this.#hasNewSize = true;
    for (const values of this.#sent.values()) values.clear();
    this.#count = 0;
    this.#tableBytes = 0;
  }

  /** Trailers have no status. The bytes are valid until the next call. */
  encode(status: number | undefined, headers: Headers): Uint8Array {
    this.#at = 0;
    if (this.#hasNewSize) {
      this.#hasNewSize = false;
      // Size 0 empties the other side's table.
      this.#integer(0x20, 5, 0);
      this.#integer(0x20, 5, this.#tableMax);
    }
    if (status !== undefined) this.#field(":status", String(status));
    // Do not use `for ... in`: it would also yield what the application has added to `Object.prototype`.
    for (const name of Object.keys(headers)) if (!CONNECTION_HEADERS.has(name)) this.#field(name, headers[name]!);
    const block = this.#bytes.subarray(0, this.#at);
    if (this.#bytes.length > ENCODER_BYTES) this.#bytes = new Uint8Array(ENCODER_BYTES);
    return block;
  }

  #field(name: string, value: string): void {
    const sent = name === ":status" ? STATUS_INDEXES : this.#sent.get(name);
    const place = sent?.get(value);
    if (place !== undefined) {
      // In the dynamic table, indexes count from the newest field.
      this.#integer(0x80, 7, sent === STATUS_INDEXES ? place : STATIC.length + this.#count - place);
      return;
    }
    const size = name.length + value.length + FIELD_BYTES;
    const enters = sent !== undefined && sent !== STATUS_INDEXES && this.#tableBytes + size <= this.#tableMax;
    const namePlace = NAME_INDEXES.get(name) ?? 0;
    if (enters) this.#integer(0x40, 6, namePlace);
    else this.#integer(0, 4, namePlace);
    if (namePlace === 0) this.#text(name);
    this.#text(value);
    if (!enters) return;
    sent.set(value, this.#count++);
    this.#tableBytes += size;
  }

  #text(text: string): void {
    this.#integer(0, 7, text.length);
    this.#reserve(text.length);
    for (let i = 0; i < text.length; i++) this.#bytes[this.#at++] = text.charCodeAt(i);
  }

  #integer(flags: number, prefixBits: number, value: number): void {
    this.#reserve(6);
    const most = (1 << prefixBits) - 1;
    if (value < most) {
      this.#bytes[this.#at++] = flags | value;
      return;
    }
    this.#bytes[this.#at++] = flags | most;
    for (value -= most; value >= 0x80; value >>>= 7) this.#bytes[this.#at++] = (value & 0x7f) | 0x80;
    this.#bytes[this.#at++] = value;
  }

  #reserve(bytes: number): void {
    if (this.#at + bytes <= this.#bytes.length) return;
    const larger = new Uint8Array(2 * (this.#at + bytes));
    larger.set(this.#bytes);
    this.#bytes = larger;
  }
}
