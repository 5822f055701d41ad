/**
 * The parser for etcdctl's transaction syntax (etcd-semantics 14.4): compares, success operations, failure operations.
 * We know of no library for this syntax. Each block ends with an empty line.
 *
 *    value("a") = "1"
 *
 *    put a "new value"
 *
 *    get a --prefix
 */
import type { Command } from "commander";
import { decodeUtf8, encodeUtf8, fromByteString, toByteString } from "../../base/bytes.ts";
import type { CompareOperator } from "../../client/txn.ts";
import type { Compare, CompareResult, RequestOp, TxnRequest } from "../../protocol/requests.ts";
import { reasonOf } from "../exit.ts";
import { quote, unquote } from "../output/go-quote.ts";
import {
  addDelFlags,
  addGetFlags,
  addPutFlags,
  type DelFlags,
  type GetFlags,
  type PutFlags,
  parseInputLine,
} from "./flags.ts";
import { delRequest, getRequest, parseLease, putOf } from "./operations.ts";

export function parseTxn(text: string): TxnRequest {
  const lines = text.split("\n");
  // As in etcdctl, text after the last newline is ignored.
  lines.pop();
  const blocks = new TxnBlocks();
  for (const line of lines) {
    blocks.line(line);
    if (blocks.ended === 3) break;
  }
  return blocks.request();
}

/** Collects the three blocks of a transaction, line by line. Ignores whitespace around a line. */
export class TxnBlocks {
  ended = 0;
  readonly #compare: Compare[] = [];
  readonly #success: RequestOp[] = [];
  readonly #failure: RequestOp[] = [];

  /** Throws if the line is malformed. */
  line(line: string): void {
    const trimmed = line.trim();
    if (trimmed === "") this.ended += 1;
    else if (this.ended === 0) this.#compare.push(parseCompare(trimmed));
    else if (this.ended === 1) this.#success.push(parseOperation(trimmed));
    else this.#failure.push(parseOperation(trimmed));
  }

  /** Throws unless all three blocks have ended. */
  request(): TxnRequest {
    if (this.ended < 3) {
      throw new Error(
        "unexpected end of input: compares, success requests and failure requests each end with an empty line",
      );
    }
    return { kind: "txn", compare: this.#compare, success: this.#success, failure: this.#failure };
  }
}

/** The client has the same table, but sharing it would make the command load another file. */
const OPERATORS: Readonly<Record<CompareOperator, CompareResult>> = {
  "=": "equal",
  "!=": "notEqual",
  ">": "greater",
  "<": "less",
};

/** `target("key") operator "value"`, with quotes around both strings. */
function parseCompare(line: string): Compare {
  const malformed = (why: string): Error => new Error(`malformed comparison: ${line} (${why})`);
  const open = line.indexOf("(");
  if (open < 0) throw malformed("a key in parentheses is missing");
  const target = line.slice(0, open);
  const key = unquote(line, open + 1);
  if (key === undefined) throw malformed("the key must be in double quotes");
  const rest = /^\s*\)\s*(\S+)\s+/.exec(line.slice(key.end));
  if (rest === null) throw malformed("an operator and a value are missing");
  const operator = rest[1] as CompareOperator;
  if (!Object.hasOwn(OPERATORS, operator)) throw malformed(`unknown operator ${operator}, choose =, !=, < or >`);
  const value = unquote(line, key.end + rest[0].length);
  if (value === undefined || value.end !== line.length) throw malformed("the value must be in double quotes");
  const common = { key: key.bytes, result: OPERATORS[operator] };
  const number = (): number => {
    const digits = decodeUtf8(value.bytes);
    const parsed = Number(digits);
    if (!/^[+-]?[0-9]+$/.test(digits) || !Number.isSafeInteger(parsed)) {
      throw new Error(`invalid txn compare request: ${line} (${quote(value.bytes)} is not an integer)`);
    }
    return parsed;
  };
  switch (target) {
    case "ver":
    case "version":
      return { ...common, target: "version", version: number() };
    case "c":
    case "create":
      return { ...common, target: "create", createRevision: number() };
    case "m":
    case "mod":
      return { ...common, target: "mod", modRevision: number() };
    case "val":
    case "value":
      return { ...common, target: "value", value: value.bytes };
    case "lease":
      try {
        return { ...common, target: "lease", lease: parseLease(decodeUtf8(value.bytes)) };
      } catch (error) {
        throw new Error(`invalid txn compare request: ${line} (${reasonOf(error)})`);
      }
    default:
      throw malformed(`unknown target ${target}`);
  }
}

function parseOperation(line: string): RequestOp {
  try {
    const [name = "", ...words] = wordsOf(line);
    switch (name) {
      case "put": {
        const { flags, args } = parsed<PutFlags>(words, addPutFlags);
        const [key, value, ...more] = args;
        if (key === undefined || more.length > 0 || (value === undefined) !== (flags.ignoreValue === true)) {
          throw new Error("put takes a key and a value, with --ignore-value a key alone");
        }
        return putOf(key, value, flags);
      }
      case "get": {
        const { flags, args } = parsed<GetFlags>(words, addGetFlags);
        return getRequest(...keysOf(args), flags);
      }
      case "del": {
        const { flags, args } = parsed<DelFlags>(words, addDelFlags);
        return delRequest(...keysOf(args), flags);
      }
      default:
        throw new Error("choose put, get or del");
    }
  } catch (error) {
    throw new Error(`invalid txn request: ${line} (${reasonOf(error)})`);
  }
}

function keysOf([key, rangeEnd, ...more]: readonly Uint8Array[]): readonly [Uint8Array, Uint8Array | undefined] {
  if (key === undefined) throw new Error("a key is missing");
  if (more.length > 0) throw new Error("too many arguments");
  return [key, rangeEnd];
}

function parsed<F extends object>(
  words: readonly string[],
  addFlags: (command: Command) => Command,
): { readonly flags: F; readonly args: readonly Uint8Array[] } {
  const command = parseInputLine(words, addFlags);
  return { flags: command.opts<F>(), args: command.args.map(fromByteString) };
}

/** Splits a line into words, as byte strings. "…" may contain Go's escapes, and '…' is taken literally. */
function wordsOf(line: string): string[] {
  const words: string[] = [];
  for (let at = 0; at < line.length;) {
    const character = line[at]!;
    if (/\s/.test(character)) {
      at += 1;
    } else if (character === '"') {
      const quoted = unquote(line, at);
      if (quoted === undefined) throw new Error("a double quote is not closed, or an escape in it is unknown");
      words.push(toByteString(quoted.bytes));
      at = quoted.end;
    } else {
      const isQuoted = character === "'";
      const start = isQuoted ? at + 1 : at;
      const end = isQuoted ? line.indexOf("'", start) : line.slice(at).search(/\s|$/) + at;
      if (end < 0) throw new Error("a single quote is not closed");
      words.push(toByteString(encodeUtf8(line.slice(start, end))));
      at = isQuoted ? end + 1 : end;
    }
  }
  return words;
}
