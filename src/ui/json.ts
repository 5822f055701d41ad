/** JSON as text. Numbers, names and their order stay as they are stored: `JSON.parse` would round large numbers, and change `1.10` to `1.1`. */

const TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"|[[\]{},:]|[^\s[\]{},:"]+/g;

/** Texts, numbers and words are JSON too, but nobody thinks of them so. */
export function isJson(text: string): boolean {
  try {
    return /^\s*[[{]/.test(text) && JSON.parse(text) !== undefined;
  } catch {
    return false;
  }
}

/**
 * Lays valid JSON out on several lines. If `hide` returns a text for a field or for a value, the page shows that text instead.
 */
export function layOut(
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
      for (let depth = 0; ; ) {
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

/** What stands between the parts of JSON that is stored on one line: after a comma, and after a colon. */
const GAPS = ["", " "] as const;
export type Gap = (typeof GAPS)[number];

/** Writes valid JSON on one line. */
export function onOneLine(text: string, gap: Gap): string {
  const tokens = text.match(TOKENS) ?? [];
  const spaced = gap === "" ? tokens : tokens.map((token) => (token === "," || token === ":" ? token + gap : token));
  return spaced.join("");
}

/** How a program has written this JSON on one line. Undefined if it has more lines, or is written in another way. */
export const gapOf = (text: string): Gap | undefined =>
  text.includes("\n") ? undefined : GAPS.find((gap) => onOneLine(text, gap) === text);

export interface Mistake {
  readonly at: number;
  readonly wants: string;
}

const PART =
  /\s*(?:("(?:[^"\\\p{Cc}]|\\(?:["\\/bfnrt]|u[\da-fA-F]{4}))*")|(-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?|true|false|null)(?![\w.])|([[\]{},:]))/uy;

/** Finds the first place where a text is no JSON. Browsers name this place in different ways, and some do not. */
export function mistakeIn(text: string): Mistake | undefined {
  /** The brackets that are open, as their ends. */
  const open: string[] = [];
  let wants = "a value";
  let isFirst = false;
  for (let at = 0; ; at = PART.lastIndex) {
    PART.lastIndex = at;
    const [, string, value = string, sign = ""] = PART.exec(text) ?? [];
    const end = open.at(-1);
    const isEnd = sign !== "" && sign === end && (wants === "a comma" || isFirst);
    isFirst = false;
    if (isEnd) open.pop();
    else if (wants === "a value" && (sign === "{" || sign === "[")) {
      open.push(sign === "{" ? "}" : "]");
      wants = sign === "{" ? "a name in quotes" : "a value";
      isFirst = true;
      continue;
    } else if (wants === "a name in quotes" && string !== undefined) {
      wants = "a colon";
      continue;
    } else if ((wants === "a colon" && sign === ":") || (wants === "a comma" && sign === "," && end !== undefined)) {
      wants = sign === ":" || end === "]" ? "a value" : "a name in quotes";
      continue;
    } else if (wants !== "a value" || value === undefined) {
      if (sign !== "" && sign === end && text[at - 1] === ",") return { at: at - 1, wants: "no comma" };
      const next = at + text.slice(at).search(/\S|$/);
      if (wants === "the end" && next === text.length) return undefined;
      // A missing comma or colon belongs to the line before.
      const isBefore = /^a co/.test(wants) && text.slice(at, next).includes("\n");
      return { at: isBefore ? at : next, wants: wants === "a comma" ? `a comma or ${end}` : wants };
    }
    wants = open.length === 0 ? "the end" : "a comma";
  }
}
