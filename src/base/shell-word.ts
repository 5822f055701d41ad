/** Quotes names and paths in the commands that errors and reports tell an operator to run. */

/** One word for a POSIX shell. A control character is written as an escape, so that the command can be printed. */
export function posixWord(word: string): string {
  if (/^[\w./:@%+=,-]+$/.test(word)) return word;
  if (!/\p{Cc}/u.test(word)) return `'${word.replaceAll("'", "'\\''")}'`;
  const escaped = word.replace(/['\\]/g, "\\$&").replace(/\p{Cc}/gu, (control) => {
    return encodeURIComponent(control).replaceAll("%", "\\x");
  });
  return `$'${escaped}'`;
}

/** One word for a command that may run on another machine. It has double quotes if it can, because Windows needs those. */
export function shellWord(word: string): string {
  const posix = posixWord(word);
  return posix === word || /["$`\\!\p{Cc}]/u.test(word) ? posix : `"${word}"`;
}
