/** The command that reads a key, for a POSIX shell. */
import { encodeUtf8 } from "../base/bytes.ts";
import { posixWord } from "../base/shell-word.ts";
import { readable } from "./text.ts";

/** Browsers and terminals drop or replace these characters when they copy and paste. */
const INVISIBLE = /[^\S ]|\p{Cf}/u;

function keyWord(text: string): string {
  if (!INVISIBLE.test(text)) return posixWord(text);
  const octal = (letter: string): string =>
    [...encodeUtf8(letter)].map((byte) => `\\${byte.toString(8).padStart(3, "0")}`).join("");
  return `"$(printf '${text.replace(/[^\w./:@]/gu, octal)}')"`;
}

/** The flags that let a command do what the web UI's user may. The command then prompts for the password. */
export const userFlags = (user: string | undefined): string[] =>
  user === undefined ? [] : ["--user", posixWord(user)];

/** `undefined` for a binary key, and for a key that ends in a line break, which a shell would drop. */
export function getCommand(program: string, key: Uint8Array, endpoints: string, user?: string): string | undefined {
  const text = readable(key);
  if (text === undefined || text.endsWith("\n")) return undefined;
  const [word, flag] = [keyWord(text), ["--endpoints", posixWord(endpoints), ...userFlags(user)].join(" ")];
  return text.startsWith("-") ? `${program} get ${flag} -- ${word}` : `${program} get ${word} ${flag}`;
}
