/**
 * JSON formatting on the text itself. Numbers, names and their order stay as they are stored: `JSON.parse` would round
 * large numbers, and change `1.10` to `1.1`.
 */

const TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"|[[\]{},:]|[^\s[\]{},:"]+/g;

/** True only for objects and arrays. Scalars are valid JSON too, but users do not think of them that way. */
export function isJson(text: string): boolean {
  try {
    return /^\s*[[{]/.test(text) && JSON.parse(text) !== undefined;
  } catch {
    return false;
  }
}

/** Pretty-prints valid JSON. If `hide` returns a text for a field or for a value, that text is shown instead. */
export function prettyPrint(
  text: string,
  hide: (token: string, isName: boolean) => string | undefined = () => undefined,
): string {
  const tokens = text.match(TOKENS) ?? [];
  const lines: string[] = [];
  let line = "";
  let indent = "";
  const endLine = (): void => {
    lines.push(line);
    line = indent;
  };
  for (let i = 0; i < tokens.length; i++) {
    const token = tokens[i]!;
    if (token === "{" || token === "[") {
      line += token;
      const isEmpty = tokens[i + 1] === "}" || tokens[i + 1] === "]";
      if (isEmpty) line += tokens[++i]!;
      else {
        indent += "  ";
        endLine();
      }
    } else if (token === "}" || token === "]") {
      indent = indent.slice(2);
      endLine();
      line += token;
    } else if (token === ",") {
      line += token;
      endLine();
    } else if (token === ":") {
      line += ": ";
      const hidden = hide(tokens[i - 1]!, true);
      if (hidden === undefined) continue;
      line += hidden;
      // Skip the value.
      for (let depth = 0; ;) {
        const part = tokens[++i]!;
        if (part === "{" || part === "[") depth += 1;
        if (part === "}" || part === "]") depth -= 1;
        if (depth === 0) break;
      }
    } else line += hide(token, false) ?? token;
  }
  lines.push(line);
  return lines.join("\n");
}

/** The whitespace after each comma and colon, in JSON that is stored on one line. */
const GAPS = ["", " "] as const;
export type Gap = (typeof GAPS)[number];

/** Writes valid JSON on one line. */
export function onOneLine(text: string, gap: Gap): string {
  const tokens = text.match(TOKENS) ?? [];
  const spaced = gap === "" ? tokens : tokens.map((token) => (token === "," || token === ":" ? token + gap : token));
  return spaced.join("");
}

/**
 * The spacing with which an application wrote this JSON on one line. Undefined if it has several lines, or another
 * style.
 */
export const gapOf = (text: string): Gap | undefined =>
  text.includes("\n") ? undefined : GAPS.find((gap) => onOneLine(text, gap) === text);

export interface JsonSyntaxError {
  readonly at: number;
  readonly expected: string;
}

const PART =
  /\s*(?:("(?:[^"\\\p{Cc}]|\\(?:["\\/bfnrt]|u[\da-fA-F]{4}))*")|(-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?|true|false|null)(?![\w.])|([[\]{},:]))/uy;

/** Finds the first syntax error. Browsers report its position in different ways, and some not at all. */
export function findSyntaxError(text: string): JsonSyntaxError | undefined {
  /** A stack of the closing brackets that are still expected. */
  const open: string[] = [];
  let expected = "a value";
  let isFirst = false;
  for (let at = 0; ; at = PART.lastIndex) {
    PART.lastIndex = at;
    const [, string, value = string, sign = ""] = PART.exec(text) ?? [];
    const end = open.at(-1);
    const isEnd = sign !== "" && sign === end && (expected === "a comma" || isFirst);
    isFirst = false;
    if (isEnd) open.pop();
    else if (expected === "a value" && (sign === "{" || sign === "[")) {
      open.push(sign === "{" ? "}" : "]");
      expected = sign === "{" ? "a property name in quotes" : "a value";
      isFirst = true;
      continue;
    } else if (expected === "a property name in quotes" && string !== undefined) {
      expected = "a colon";
      continue;
    } else if (
      (expected === "a colon" && sign === ":") ||
      (expected === "a comma" && sign === "," && end !== undefined)
    ) {
      expected = sign === ":" || end === "]" ? "a value" : "a property name in quotes";
      continue;
    } else if (expected !== "a value" || value === undefined) {
      if (sign !== "" && sign === end && text[at - 1] === ",") return { at: at - 1, expected: "no comma" };
      const next = at + text.slice(at).search(/\S|$/);
      if (expected === "the end" && next === text.length) return undefined;
      // A missing comma or colon is reported on the previous line.
      const isBefore = /^a co/.test(expected) && text.slice(at, next).includes("\n");
      return { at: isBefore ? at : next, expected: expected === "a comma" ? `a comma or ${end}` : expected };
    }
    expected = open.length === 0 ? "the end" : "a comma";
  }
}
