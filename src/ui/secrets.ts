/** Finds secrets by their names and forms, and masks them. No list of forms is complete. */
import { decodeUtf8 } from "../base/bytes.ts";
import { isJson, onOneLine, prettyPrint } from "./json.ts";

export const MASK = "••••••••";

/** These words count anywhere in a name. */
const SECRET_WORD = /pass(word|wd|phrase)|secret|token|credential|(api|private|access|encryption|signing)[-_ ]?key/i;
/** These count only at the end of a name, unlike in `pass_rate` or `authorization/rules`. */
const SECRET_END = /(pwd|authorization|cookie|(?<![a-z])pass)$/i;
/** A name such as `TokenExpiredError` is followed by the reason for a failure. */
const ERROR_NAME = /(error|exception)$/i;

/** The name may have quotes. */
function isSecretName(quoted: string): boolean {
  const name = quoted.replace(/\\{0,8}["']$/, "");
  return (SECRET_WORD.test(name) || SECRET_END.test(name) || /[a-z]Pass$/.test(name)) && !ERROR_NAME.test(name);
}

/** Whether the whole value of this key is a secret. A queue such as `queues/password-reset` is named after its work. */
export function isSecretKey(key: string): boolean {
  const name = key.replace(/(?<=(?:^|\/)queues\/)[^/]+\//, "");
  return SECRET_WORD.test(name) || isSecretName(name);
}

/** A password in a URL, such as `postgres://shop:secret@db`. Some applications write `:\/\/` in JSON. */
const URL_PASSWORD = /(:(?:\\?\/){2}[^\s/:@"]*:)[^\s/"]+(?=@)/g;
/** The credentials of an HTTP `Authorization` header. "Basic authentication" is none. */
const HTTP_CREDENTIALS = /\b(Bearer |Basic (?![A-Z]?[a-z]+\b))[\w.~+/=-]{8,}/g;
/** A line of a configuration file, such as `password: my secret`. */
const SETTING_LINE = /^([ \t]*(?:export |- )?(["']?[\w.-]+["']?)[ \t]*[:=][ \t]*).+$/gm;

/**
 * The start of a field within other text: `"name":`, `name=`, `name => ` or `name: `. The last form needs its space,
 * because `token.js:12` and `token-service:443` are no fields.
 */
const FIELD = /("[\w .-]{1,64}"|(?<![\w.-])[\w.-]+(?:\\*["'])?)(?:(?<=["'])\s*:\s*|[ \t]*(?:=>?|:[ \t])[ \t]*)/g;
/** A value in quotes or in brackets, within which the text may end. */
const ENCLOSED_VALUE = /\\*"[^"\\]*(?:\\.[^"\\]*)*"?|'[^'\\]*(?:\\.[^'\\]*)*'?|[[{][^\]}]*[\]}]?/sy;
/** Any other value, after `name: ` and after the other forms. It may begin with an authentication scheme. */
const [WORD_VALUE, LIST_VALUE] = [
  /(?:(?:Basic|Bearer|Token) )?\S*[^\s,;"']/y,
  /(?:(?:Basic|Bearer|Token) )?[^\s&;,"']+/y,
];
/** A sentence such as "invalid token: signature mismatch". A real token is no word. */
const REASON = /^\S*(?:[Tt]oken|[Cc]redentials?): [A-Z]?[a-z]{1,15}[.:]?$/;
/** JSON in this many nested strings is searched for secrets. A deeper string that names a secret is masked as a whole. */
const MAX_NESTING = 4;

function valueAt(form: RegExp, text: string, at: number): string | undefined {
  form.lastIndex = at;
  return form.exec(text)?.[0];
}

/** The value of a harmless field is searched too, as in `Error: password: secret`. */
function maskedFields(text: string): string {
  let [safe, end] = ["", 0];
  for (const { 0: field, 1: name, index } of text.matchAll(FIELD)) {
    if (index < end || !isSecretName(name!)) continue;
    const at = index + field.length;
    const value =
      valueAt(ENCLOSED_VALUE, text, at) ?? valueAt(/^[\w.-]+:/.test(field) ? WORD_VALUE : LIST_VALUE, text, at);
    if (value === undefined || REASON.test(field + value)) continue;
    safe += text.slice(end, at) + MASK;
    end = at + value.length;
  }
  return safe + text.slice(end);
}

const masked = (text: string): string =>
  maskedFields(text.replace(URL_PASSWORD, `$1${MASK}`)).replace(HTTP_CREDENTIALS, `$1${MASK}`);

/** A quick check, which is also true for some harmless texts. */
export const mayHaveSecret = (text: string): boolean =>
  SECRET_WORD.test(text) ||
  /pass|pwd|authorization|cookie|Bearer |Basic /i.test(text) ||
  text.search(URL_PASSWORD) >= 0;

/** Anybody can decode a secret from hexadecimal. Words as short as "pwd" occur in random bytes, so they need a value. */
export function bytesHaveSecret(bytes: Uint8Array): boolean {
  const text = decodeUtf8(bytes);
  return SECRET_WORD.test(text) || masked(text) !== text;
}

export interface DisplayValue {
  readonly text: string;
  /** A part of the value is masked. */
  readonly isMasked: boolean;
}

/** Pretty-prints valid JSON with its secrets masked. */
function maskedJson(text: string, nesting: number): DisplayValue {
  let isMasked = false;
  const hide = (token: string, isName: boolean): string | undefined => {
    const other = !isName ? maskedToken(token, nesting) : isSecretName(token) ? `"${MASK}"` : token;
    if (other === token) return undefined;
    isMasked = true;
    return other;
  };
  return { text: prettyPrint(text, hide), isMasked };
}

/** A string may contain JSON, as the data of a failed job does. */
function maskedToken(token: string, nesting: number): string {
  if (!token.startsWith('"') || !mayHaveSecret(token)) return token;
  if (nesting === MAX_NESTING) return `"${MASK}"`;
  const text: string = JSON.parse(token);
  const inner = isJson(text) || isJsonString(text) ? maskedJson(text, nesting + 1) : undefined;
  const safe = inner === undefined ? masked(text) : inner.isMasked ? onOneLine(inner.text, "") : text;
  return safe === text ? token : JSON.stringify(safe);
}

const isJsonString = (text: string): boolean => text.startsWith('"') && isJson(`[${text}]`);

/** The text with its secrets masked. JSON is pretty-printed. */
export function maskSecrets(text: string): DisplayValue {
  if (isJson(text)) return maskedJson(text, 0);
  if (isJsonString(text)) {
    const string = maskedJson(text, 0);
    if (string.isMasked) return string;
  }
  const safe = masked(text).replace(SETTING_LINE, (line, start, name) => (isSecretName(name) ? start + MASK : line));
  return { text: safe, isMasked: safe !== text };
}
