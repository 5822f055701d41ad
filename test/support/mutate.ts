/** Applies one mutant to the sources of the project. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";

export interface Edit {
  /** A function, or a member of a class: "maybeCommit", "Driver.#persist". */
  readonly in: string;
  /** Must occur exactly once in the functions of that name. Any white space matches any other. */
  readonly find: string;
  readonly replace: string;
}

export interface Mutation {
  readonly id: string;
  readonly edits: readonly Edit[];
}

/** Texts by path, relative to the root. */
export type Sources = ReadonlyMap<string, string>;

export function readSources(root: string): Sources {
  const names = readdirSync(join(root, "src"), { recursive: true, encoding: "utf8" });
  const files = names.filter((name) => name.endsWith(".ts")).map((name) => join("src", name));
  return new Map(files.map((file) => [file, readFileSync(join(root, file), "utf8")]));
}

/** Returns the files that the mutant changes. Throws if an edit no longer matches the sources. */
export function applyMutant(mutant: Mutation, sources: Sources): Sources {
  const changed = new Map<string, string>();
  for (const edit of mutant.edits) {
    const places = [...sources].flatMap(([file, source]) => {
      const text = changed.get(file) ?? source;
      return placesOf(edit, text).map(({ start, end }) => ({
        file,
        before: text.slice(0, start),
        after: text.slice(end),
      }));
    });
    const [place] = places;
    if (place === undefined || places.length > 1) {
      throw new Error(`${mutant.id}: in ${edit.in} the text to replace stands ${places.length} times: ${edit.find}`);
    }
    changed.set(place.file, place.before + edit.replace + place.after);
  }
  return changed;
}

interface Place {
  readonly start: number;
  readonly end: number;
}

/** Finds the edit's text in the functions of its name, ignoring line breaks. */
function placesOf(edit: Edit, source: string): readonly Place[] {
  const [name = "", member] = edit.in.split(".");
  if (!source.includes(name)) return [];
  const whole = { start: 0, end: source.length };
  let functions = search(source, whole, declaration("", name));
  if (member !== undefined) functions = functions.flatMap((place) => search(source, place, declaration("  ", member)));
  const words = edit.find.split(/\s+/).map((word) => word.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&"));
  const text = new RegExp(words.join("\\s+"), "g");
  return functions.flatMap((place) => search(source, place, text));
}

/** The formatter indents every line of a declaration but the first and those that close a bracket: no parser is needed. */
function declaration(indent: string, name: string): RegExp {
  return new RegExp(`^${indent}(?:[a-z]+\\*? )*\\*?${name}\\b.*(?:\\n(?:${indent}[ )\\]}>].*)?)*`, "gm");
}

function search(source: string, { start, end }: Place, pattern: RegExp): readonly Place[] {
  return [...source.slice(start, end).matchAll(pattern)].map(({ 0: text, index }) => ({
    start: start + index,
    end: start + index + text.length,
  }));
}
