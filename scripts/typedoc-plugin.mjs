/**
 * Adapts TypeDoc (`npm run docs`, typedoc.json) to this repository. The Markdown pages need no front matter, and their
 * relative links work both in the repository and on the site.
 */
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { posix, resolve } from "node:path";
import { pathToFileURL } from "node:url";
import * as td from "typedoc";

const pagesIn = (folder) => readdirSync(folder).flatMap((name) => (name.endsWith(".md") ? `${folder}/${name}` : []));
const isSubject = (page) => !page.endsWith("/README.md");
/** The named pages first, then the other pages of the folder. */
const ordered = (folder, first) => [...new Set([...first.map((name) => `${folder}/${name}.md`), ...pagesIn(folder)])];

/**
 * The navigation. A section's page lists its pages.
 * @type {[title: string, folder: string, pages: string[]][]}
 */
const SECTIONS = [
  [
    "Guide",
    "docs/guide",
    ordered("docs/guide", [
      "getting-started",
      "production",
      "frameworks",
      "keys",
      "transactions",
      "watches",
      "leases",
      "locks-and-elections",
      "configuration-and-stm",
    ]),
  ],
  ["Operations", "docs/operations", ordered("docs/operations", ["deployment", "configuration"])],
  ["Reference", "docs/reference", [...ordered("docs/reference", ["api", "guarantees"]), "CHANGELOG.md", "SECURITY.md"]],
  ["Internals", "docs/internals", ["ARCHITECTURE.md", "CONTRIBUTING.md", ...ordered("docs/internals", ["tour"])]],
  // The section's page replaces the folder's README.md, which is the index in the repository.
  ["Design", "docs/internals/design", pagesIn("docs/internals/design").filter(isSubject)],
];
const API_PAGE = "docs/reference/api.md";
const ON_SITE = new Set(["README.md", ...SECTIONS.flatMap(([, folder, pages]) => [folder, ...pages])]);

/** Where links to other files lead: to the commit that GitHub Actions builds, or else to this checkout. */
const { GITHUB_SERVER_URL, GITHUB_REPOSITORY, GITHUB_SHA } = process.env;
const SOURCES = GITHUB_SHA
  ? `${GITHUB_SERVER_URL}/${GITHUB_REPOSITORY}/blob/${GITHUB_SHA}`
  : pathToFileURL(".").href.replace(/\/$/, "");

const absolute = (path) => td.normalizePath(resolve(path));

/** @param {td.Application} app */
export function load(app) {
  /** @type {Map<td.Reflection, string>} */
  const paths = new Map();
  const topics = [];

  app.on(td.Application.EVENT_BOOTSTRAP_END, () => {
    app.options.setValue("sourceLinkTemplate", `${SOURCES}/{path}#L{line}`);
    // By default, markdown-it does not render links with `file:`.
    app.options.setValue("markdownItLoader", (parser) => Object.assign(parser, { validateLink: () => true }));
  });
  // Before TypeDoc resolves links and builds its groups.
  app.converter.on(
    td.Converter.EVENT_RESOLVE_BEGIN,
    ({ project }) => {
      for (const module of project.children ?? []) topics.push(...groupByTopic(module));
      linkComments(project);
      addPages(app, project, paths);
    },
    -1_000,
  );
  // After TypeDoc has sorted: the guides come before the API, and topics keep the order of their entry point.
  app.converter.on(td.Converter.EVENT_END, ({ project }) => {
    const { documents = [], children = [] } = project;
    project.childrenIncludingDocuments = [...documents, ...children];
    for (const { groups } of children) groups?.sort((a, b) => topics.indexOf(a.title) - topics.indexOf(b.title));
  });
  app.on(td.Application.EVENT_VALIDATE_PROJECT, (project) => requireComments(app, project));
  // A page's URL follows its file, so that it survives a change of the title.
  app.renderer.defineRouter(
    "files",
    class extends td.KindRouter {
      getIdealBaseName(reflection) {
        return paths.get(reflection)?.replace(/^docs\/|\.md$/g, "") ?? super.getIdealBaseName(reflection);
      }
    },
  );
}

function addPages(app, project, paths) {
  const parse = (path, text) => {
    // TypeDoc leaves code spans out of a heading's anchor, and GitHub does not.
    const plain = text.replace(/^##+ .*/gm, (heading) => heading.replaceAll("`", ""));
    const linked = plain.replace(/\[([^[\]]*)\]\(([^):#\s]+)(#[^)]*)?\)/g, (link, label, target, anchor = "") => {
      const file = posix.join(posix.dirname(path), target).replace(/\/$/, "");
      // TypeDoc links the pages, copies the images and reports missing files.
      if (ON_SITE.has(file) || /\.(svg|webp|png)$/.test(file) || !existsSync(file)) return link;
      const symbol = findExport(project, file, label);
      return symbol
        ? `{@linkcode ${symbol} | ${label.replaceAll("`", "")}}`
        : `[${label}](${SOURCES}/${file}${anchor})`;
    });
    const full = path === API_PAGE ? linkExports(project, linked) : linked;
    return app.converter.parseRawComment(new td.MinimalSourceFile(full, absolute(path)), project.files).content;
  };
  const add = (parent, path, title, content) => {
    const page = new td.DocumentReflection(title, parent, content, {});
    parent.addChild(page);
    project.registerReflection(page, undefined, absolute(path));
    paths.set(page, path);
    // Most readers who search want a guide, not the history of a design.
    page.relevanceBoost = /^docs\/(guide|operations|reference)\//.test(path) ? 3 : 0.5;
    return page;
  };

  // Without this, the navigation starts with two closed folders, "Documents" and "Modules".
  project.comment = new td.Comment([], [], new Set(["@hideGroups"]));
  project.readme = parse("README.md", readFileSync("README.md", "utf8"));
  project.files.registerReflection(absolute("README.md"), project);
  for (const [title, folder, files] of SECTIONS) {
    const pages = files.map((file) => {
      const text = readFileSync(file, "utf8");
      const [, heading] = /^# (.+)$/m.exec(text) ?? [];
      if (heading === undefined) throw new Error(`${file} has no title`);
      return { file, text, name: heading.replaceAll("`", "") };
    });
    const list = pages.map(({ file, name }) => `- [${name}](./${file})`).join("\n");
    const section = add(project, folder, title, parse("README.md", `# ${title}\n\n${list}`));
    for (const { file, name, text } of pages) add(section, file, name, parse(file, text));
  }
}

/** For a link such as [`Mutex`](src/concurrency/locks/mutex.ts), returns TypeDoc's reference to that export. */
function findExport(project, file, label) {
  for (const module of project.children) {
    const found = module.children.find(({ name, sources }) => label === `\`${name}\`` && sources[0].fileName === file);
    if (found) return `${module.name}!${found.name}`;
  }
  return undefined;
}

/** Links each code span that names an export. The page has no such links itself, because the package has no sources. */
function linkExports(project, text) {
  return text.replace(/`(\w+)`/g, (span, name) => {
    const module = project.children.find(({ children }) => children.some((each) => each.name === name));
    return module ? `{@linkcode ${module.name}!${name} | ${name}}` : span;
  });
}

/** Groups an entry point's exports by its sections, such as `// --- Keys: docs/guide/keys.md ---`. Returns the topics. */
function groupByTopic(module) {
  const guides = new Map();
  const sections = sectionsOf(module.sources[0].fileName);
  for (const child of module.children) {
    const section = sections.find(({ names }) => names.has(child.name));
    if (section === undefined) continue;
    guides.set(section.topic, section.guide);
    child.comment ??= new td.Comment();
    child.comment.blockTags.push(tag("@group", section.topic));
  }
  for (const [topic, guide] of guides)
    module.comment.blockTags.push(tag("@groupDescription", `${topic}\nSee ${guide}.`));
  return sections.map(({ topic }) => topic);
}

/** The sections of an entry point, after those of the file that it exports with `export *`. */
function sectionsOf(file) {
  const [head, ...parts] = readFileSync(file, "utf8").split(/^\/\/ --- (.+): (.+) ---$/m);
  const [, included] = /^export \* from "(.+)"/m.exec(head) ?? [];
  const sections = included === undefined ? [] : sectionsOf(posix.join(posix.dirname(file), included));
  for (let i = 0; i < parts.length; i += 3) {
    const [topic, guide, code] = parts.slice(i, i + 3);
    sections.push({ topic, guide, names: new Set(code.replace(/from ".*"/g, "").match(/\w+/g)) });
  }
  return sections;
}

const tag = (name, text) => new td.CommentTag(name, [{ kind: "text", text }]);

/** Doc comments name pages as docs/guide/keys.md and exports as `PutOptions`. This turns both into links. */
function linkComments(project) {
  const exports = new Map(
    project.children.flatMap(({ children }) => children.map((each) => [each.name, each])).reverse(),
  );
  const link = (part) => {
    // A name without a capital letter, such as `revision`, usually means a field.
    const target = part.kind === "code" && /[A-Z]/.test(part.text) && exports.get(part.text.slice(1, -1));
    if (target) return { kind: "inline-tag", tag: "@linkcode", text: target.name, target };
    if (part.kind !== "text") return part;
    return part.text.split(/\b(docs\/[\w/-]+\.md)/).flatMap((text, i) => {
      if (i % 2 === 0) return { kind: "text", text };
      const { target } = project.files.registerAbsolute(absolute(text));
      return [
        { kind: "text", text: `[${text}](` },
        { kind: "relative-link", text, target },
        { kind: "text", text: ")" },
      ];
    });
  };
  for (const { comment } of Object.values(project.reflections)) {
    if (comment === undefined) continue;
    comment.summary = comment.summary.flatMap(link);
    for (const each of comment.getTags("@groupDescription")) each.content = each.content.flatMap(link);
  }
}

/**
 * Completes TypeDoc's `notDocumented`. That check covers all properties or none, and it mistakes the tag that
 * `groupByTopic` adds to a function for a comment.
 */
function requireComments(app, project) {
  const { Function: FUNCTION, Property: PROPERTY } = td.ReflectionKind;
  const options = project.getReflectionsByKind(PROPERTY).filter(({ parent }) => parent.name.endsWith("Options"));
  for (const each of [...options, ...project.getReflectionsByKind(FUNCTION)]) {
    if (![each, ...each.getAllSignatures()].some(({ comment }) => comment?.summary.length > 0)) {
      app.logger.validationWarning(`${each.getFriendlyFullName()} has no doc comment`);
    }
  }
}
