/**
 * `npm run docs:api`: writes docs/reference/api out of the doc comments of what `src/index.ts` and `src/testing/index.ts` export. A part of these
 * files (`// --- Keys: docs/guide/keys.md ---`) is a page. test/repo/docs.test.ts says when the pages are out of date.
 */
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import type { ESTree } from "vite";
import { MetricsSink } from "../src/server/metrics/histograms.ts";
import { FIGURES } from "../src/server/metrics/registry.ts";
import {
  type Declaration,
  docOf,
  type Field,
  fieldsOf,
  find,
  isInternal,
  nameOf,
  signature,
  sourceOf,
  textOf,
  typeText,
} from "./declarations.ts";

const FOLDER = "docs/reference/api";
const ENTRIES = [
  { file: "src/index.ts", module: "quorate", prefix: "" },
  { file: "src/testing/index.ts", module: "quorate/testing", prefix: "testing-" },
];

interface Export extends Declaration {
  readonly name: string;
  /** Only its type is exported: nobody outside makes one. */
  readonly isType: boolean;
}

interface Page {
  readonly path: string;
  readonly title: string;
  readonly guide: string;
  readonly module: string;
  readonly exports: readonly Export[];
}

/** A heading with what stands below it. */
interface Section {
  readonly heading: string;
  readonly level: number;
  /** The name of an export, by which other sections link to it. */
  readonly name?: string;
  readonly doc: string;
  /** The signature, or the type. */
  readonly code?: string;
  readonly fields?: readonly Field[];
}

function pagesOf({ file, module, prefix }: (typeof ENTRIES)[number]): Page[] {
  const { text, program } = sourceOf(file);
  const parts = [...text.matchAll(/^\/\/ --- (.+): docs\/(.+\.md) ---$/gm)];
  return parts.map(({ index, 1: title, 2: guide }, i) => {
    const end = parts[i + 1]?.index ?? text.length;
    const exports = program.body
      .filter((node) => node.type === "ExportNamedDeclaration" && node.start > index && node.start < end)
      .flatMap((node) => exportsOf(file, node as ESTree.ExportNamedDeclaration));
    const path = `${prefix}${slug(title!.replaceAll(",", ""))}.md`;
    return { path, title: title!, guide: guide!, module, exports };
  });
}

function exportsOf(file: string, statement: ESTree.ExportNamedDeclaration): Export[] {
  return statement.specifiers.map((each) => {
    const name = nameOf(each.exported);
    const found = find(file, name);
    if (found === undefined) throw new Error(`${file}: where is ${name} declared?`);
    return { ...found, name, isType: statement.exportKind === "type" || each.exportKind === "type" };
  });
}

/** As GitHub makes an anchor of a heading. */
function slug(heading: string): string {
  return heading
    .toLowerCase()
    .replace(/[^\w\- ]/g, "")
    .replaceAll(" ", "-");
}

/** How a caller comes by the objects of the client: `client.lease` is a `Leases`. */
const OWNERS = new Map(
  (fieldsOfClass(find("src/index.ts", "Client")!) ?? []).map(({ name, type }) => [type, `client.${name}`]),
);

function sectionsOf(found: Export): Section[] {
  const { file, node, name, doc, isType } = found;
  const plain = { heading: name, level: 2, name, doc };
  if (node.type === "FunctionDeclaration") {
    return [{ ...plain, heading: `${name}()`, code: `${name}${signature(file, node)}` }];
  }
  if (node.type === "ClassDeclaration") return [{ ...plain, fields: fieldsOfClass(found) }, ...methods(found, isType)];
  if (node.type === "VariableDeclaration") {
    const { init } = declaratorOf(node, name);
    return init?.type === "ArrowFunctionExpression"
      ? [{ ...plain, heading: `${name}()`, code: `${name}${signature(file, init)}` }]
      : [{ ...plain, code: constant(file, name, declaratorOf(node, name)) }];
  }
  const fields = fieldsOf(file, node);
  if (fields !== undefined) return [{ ...plain, fields }];
  const source = textOf(file, node)
    .replace(/^export /, "")
    .replace(/ *\/\*\*(?:(?!\*\/)[\s\S])*@internal[\s\S]*?\*\/\n.*\n/g, "");
  return [{ ...plain, code: source.replace(/\breadonly /g, "").replace(/\bBrand<(\w+), "\w+">/, "$1") }];
}

function membersOfClass({ node }: Declaration): readonly ESTree.ClassElement[] {
  return node.type === "ClassDeclaration" ? node.body.body : [];
}

/** The function behind a method, or behind a property such as `isOwner`, which callers can use without its object. */
function calledBy(member: ESTree.MethodDefinition | ESTree.PropertyDefinition) {
  if ("kind" in member) return member.kind === "get" ? undefined : member.value;
  return member.typeAnnotation || member.value?.type !== "ArrowFunctionExpression" ? undefined : member.value;
}

/** Its public properties and getters. */
function fieldsOfClass(found: Declaration): Field[] {
  const { file } = found;
  return membersOfClass(found).flatMap((member) => {
    const annotation =
      member.type === "PropertyDefinition"
        ? member.typeAnnotation
        : member.type === "MethodDefinition" && member.kind === "get" && member.value.returnType;
    const doc = docOf(file, member);
    if (!annotation || !("key" in member) || member.key.type !== "Identifier" || isInternal(doc)) return [];
    if (member.accessibility === "private") return [];
    const type = textOf(file, annotation.typeAnnotation);
    return [{ name: member.key.name, isOptional: false, type: typeText(type), doc, file }];
  });
}

function methods(found: Export, isType: boolean): Section[] {
  const { file, name } = found;
  const instance = OWNERS.get(name) ?? name[0]!.toLowerCase() + name.slice(1);
  return membersOfClass(found).flatMap((member) => {
    if (member.type !== "MethodDefinition" && member.type !== "PropertyDefinition") return [];
    const called = calledBy(member);
    if (called === undefined || member.accessibility === "private") return [];
    const doc = docOf(file, member);
    if (member.key.type !== "Identifier" || isInternal(doc) || ["return", "toJSON"].includes(member.key.name))
      return [];
    const isNew = member.type === "MethodDefinition" && member.kind === "constructor";
    if (isType && (isNew || member.static)) return [];
    const words = isNew ? `new ${name}` : `${member.static ? name : instance}.${member.key.name}`;
    return [{ heading: `${words}()`, level: 3, doc, code: `${words}${signature(file, called)}` }];
  });
}

function declaratorOf({ declarations }: ESTree.VariableDeclaration, name: string): ESTree.VariableDeclarator {
  return declarations.find(({ id }) => nameOf(id) === name)!;
}

/** A collection of functions, such as `op`, or a value. */
function constant(file: string, name: string, declared: ESTree.VariableDeclarator): string {
  if (declared.init?.type !== "ObjectExpression") {
    const isTyped = declared.id.type === "Identifier" && declared.id.typeAnnotation;
    return `const ${isTyped ? typeText(textOf(file, declared.id)) : textOf(file, declared)}`;
  }
  const calls = declared.init.properties.flatMap((property) => {
    if (property.type !== "Property" || property.value.type !== "FunctionExpression") return [];
    const comment = docOf(file, property).replace(/^(?=.)/gm, "// ");
    return [`${comment}${comment && "\n"}${name}.${nameOf(property.key)}${signature(file, property.value)}`];
  });
  return calls.join("\n");
}

/** The words of a section's types: names of exports among them. */
function wordsOf({ code = "", fields = [] }: Section): readonly string[] {
  return `${code} ${fields.map(({ type }) => type).join(" ")}`.match(/\w+/g) ?? [];
}

/** The page of what a call returns, or else of what it takes. */
function homeOf(call: Section, pages: readonly Page[]): Page | undefined {
  const result = call.code!.slice(call.code!.lastIndexOf("): "));
  for (const word of [...result.match(/\w+/g)!, ...wordsOf(call)]) {
    const home = pages.find(({ exports }) => exports.some(({ name }) => name === word));
    if (home !== undefined) return home;
  }
  return undefined;
}

const CALLED = ["ClassDeclaration", "FunctionDeclaration", "VariableDeclaration"];

/** What can be called comes first, followed by its options and results; then all other types. */
function inReadingOrder({ exports }: Page, calls: readonly Section[]): Section[] {
  const left = new Map(exports.map((each) => [each.name, sectionsOf(each)]));
  const ordered: Section[] = [];
  const take = (name: string): void => {
    ordered.push(...(left.get(name) ?? []));
    left.delete(name);
  };
  for (const call of calls) {
    ordered.push({ ...call, level: 2 });
    wordsOf(call).forEach(take);
  }
  // What callers make themselves comes before what they are given.
  const called = exports.filter(({ node }) => CALLED.includes(node.type));
  called.sort(
    (a, b) => CALLED.indexOf(a.node.type) - CALLED.indexOf(b.node.type) || Number(a.isType) - Number(b.isType),
  );
  for (const { name } of called) {
    const sections = left.get(name) ?? [];
    take(name);
    sections.flatMap(wordsOf).forEach(take);
  }
  for (const { name } of exports) take(name);
  return ordered;
}

/** The files of docs/reference/api by their names. */
export function apiPages(): ReadonlyMap<string, string> {
  const pages = ENTRIES.flatMap(pagesOf);
  const client: Export = { ...find("src/index.ts", "Client")!, name: "Client", isType: true };
  // Namespaces share the calls on keys.
  const calls = [{ ...client, ...find("src/client/keys.ts", "Keys")! }, client].flatMap((each) => methods(each, true));
  // The calls of the client stand on the pages that they belong to.
  const written = pages.map((page) => {
    const own = inReadingOrder(
      page,
      calls.filter((call) => homeOf(call, pages) === page),
    );
    const moved = new Set(calls.filter((call) => homeOf(call, pages) !== undefined).map(({ heading }) => heading));
    return { page, sections: own.filter(({ level, heading }) => level === 2 || !moved.has(heading)) };
  });

  /** Where each heading is. */
  const places = new Map<string, string>();
  for (const { page, sections } of written) {
    const seen = new Map<string, number>();
    for (const { heading, name } of sections) {
      const anchor = slug(heading);
      const times = seen.get(anchor) ?? 0;
      seen.set(anchor, times + 1);
      places.set(name ?? heading, `${page.path}#${anchor}${times === 0 ? "" : `-${times}`}`);
    }
  }
  const link = (from: string, to: string): string => `[\`${to}\`](${places.get(to)!.replace(`${from}#`, "#")})`;

  const files = new Map<string, string>();
  for (const { page, sections } of written) {
    const linked = (text: string, own: string | undefined): string =>
      text
        // Comments name pages as seen from the root.
        .replace(/\bdocs\/([\w/-]+\.md)/g, "[$1](../../$1)")
        .replace(/(?<!\[)`(\w+)`/g, (word, name) =>
          name !== own && isLinked(name, places) ? link(page.path, name) : word,
        );
    const blocks = sections.map((section) => {
      const { heading, level, name, doc, code: signed, fields = [] } = section;
      const [about, ...examples] = doc.split(/^@example\n/m);
      const rows = fields.map((field) => row(field, (text) => linked(text, name)));
      if (name === "Client") {
        for (const call of calls) rows.push(`| ${link(page.path, call.heading)} | | ${firstSentence(call.doc)} |`);
      }
      const named = signed === undefined ? [] : [...new Set(wordsOf(section))];
      const others = named
        .filter((word) => word !== name && isLinked(word, places))
        .map((word) => link(page.path, word));
      const parts = [
        `${"#".repeat(level)} ${heading}`,
        signed === undefined ? "" : code(signed),
        linked(about!.trim(), name),
        ...examples.map((example) => code(example.trim())),
        rows.length === 0 ? "" : ["| | type | |", "| --- | --- | --- |", ...rows].join("\n"),
        others.length === 0 ? "" : `See ${others.join(", ")}.`,
      ];
      return parts.filter((part) => part !== "").join("\n\n");
    });
    const { path, title, guide, module } = page;
    const intro = `Here you can look up calls and types of \`import { ... } from "${module}"\`. The guide: [${guide.replace(".md", "")}](../../${guide}). [All pages](README.md).`;
    files.set(path, `# ${title}\n\n${intro}\n\n${blocks.join("\n\n")}\n`);
  }

  files.set("metrics.md", metricsPage());

  const contents = written.map(({ page: { path, title, module }, sections }) => {
    const names = sections.filter(({ level }) => level === 2).map(({ name, heading }) => link("", name ?? heading));
    return `## [${title}](${path})\n\nFrom \`${module}\`: ${names.join(", ")}.`;
  });
  const about =
    "Here you can look up every call and type, by topic. `npm run docs:api` writes these pages from the comments in the sources.";
  const metrics = "## [Metrics](metrics.md)\n\nWhat Prometheus finds at `/metrics` of each member.";
  files.set("README.md", `# API reference\n\n${about}\n\n${[...contents, metrics].join("\n\n")}\n`);
  return files;
}

function metricsPage(): string {
  const figures = FIGURES.flatMap(({ metric }) => (metric === undefined ? [] : [metric]));
  const times = new MetricsSink().histograms.map((histogram) => {
    const [, name, help] = /^# HELP (\S+) (.+)$/m.exec(histogram.text())!;
    return ["histogram", name!, help!] as const;
  });
  const rows = [...figures, ...times].map(([type, name, help]) => `| \`${name}\` | ${type} | ${help} |`).toSorted();
  const about =
    "Here you can look up what Prometheus finds at `/metrics` of each member. Names are etcd's where etcd has the figure. [Production](../../operations/deployment.md) has alerts and a dashboard. The page also has the figures of Node.js that `prom-client` collects.";
  return `# Metrics\n\n${about}\n\n${["| name | type | what it is |", "| --- | --- | --- |", ...rows].join("\n")}\n`;
}

const code = (text: string): string => `\`\`\`ts\n${text}\n\`\`\``;

/** Names such as `revision` are words of the text, and of every second type. */
function isLinked(name: string, places: ReadonlyMap<string, string>): boolean {
  return places.has(name) && /[A-Z]/.test(name);
}

function row({ name, isOptional, type, doc }: Field, linked: (text: string) => string): string {
  // A link in code needs the whole of it.
  const named = linked(type.replace(/\w+/g, "`$&`")).match(/\]\(([^)]+)\)/g) ?? [];
  const shown = named.length === 1 ? `[\`${type}\`${named[0]}` : `\`${type}\``;
  const cells = [`\`${name}${isOptional ? "?" : ""}\``, shown, linked(doc.replace(/\s+/g, " "))];
  return `| ${cells.map((cell) => cell.replaceAll("|", "\\|")).join(" | ")} |`;
}

function firstSentence(doc: string): string {
  return /^(?:\([^)]*\)|[^(])*?[.:](?=\s|$)/.exec(doc)?.[0].replace(/\s+/g, " ").replace(/:$/, ".") ?? "";
}

if (process.argv[1] !== undefined && import.meta.url === new URL(`file://${process.argv[1]}`).href) {
  rmSync(FOLDER, { recursive: true, force: true });
  mkdirSync(FOLDER, { recursive: true });
  for (const [path, text] of apiPages()) writeFileSync(`${FOLDER}/${path}`, text);
}
