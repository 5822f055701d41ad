/** The docs match the code: the error table, npm scripts, links and examples. */
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { describe, expect, test } from "vitest";
import { METRICS_PAGE, metricsText } from "../../scripts/generate-metrics.ts";
import { ERRORS } from "../../src/base/errors.ts";
import { IGNORED, READ, REFUSED, variablesOf } from "../../src/embed/environment.ts";
import { COMPOSE_ENV, MANIFEST_ENV } from "../support/guide.ts";

const read = (path: string): string => readFileSync(path, "utf8");
const PAGES = [
  ...["README.md", "ARCHITECTURE.md", "CONTRIBUTING.md", "CHANGELOG.md", "SECURITY.md"],
  ...readdirSync("docs", { recursive: true, encoding: "utf8" })
    .filter((name) => name.endsWith(".md"))
    .map((name) => `docs/${name}`),
];
const SOURCES = ["src", "deploy", "examples"]
  .flatMap((folder) => readdirSync(folder, { recursive: true, withFileTypes: true }))
  .filter((entry) => entry.isFile())
  .map((entry) => join(entry.parentPath, entry.name));
const EXAMPLES = SOURCES.filter((file) => file.startsWith("examples") && !file.includes("/dist/"));
/** A citation such as "etcd-semantics 12.4 to 12.6" or "raft-notes sections 4 and 7". */
const SECTIONS = /(etcd-semantics|raft-notes)(?: sections?)? (\d+(?:\.\d+)?(?:(?:, | and | to )\d+(?:\.\d+)?)*)/g;

/** The anchors of a page's headings, as GitHub makes them. */
const headingsOf = (page: string): string[] => {
  const text = read(page).replaceAll(/^```[\s\S]*?^```/gm, "");
  const names = [...text.matchAll(/^#+ (.+)$/gm)].map(([, heading]) =>
    heading!
      .toLowerCase()
      .replaceAll(/[^\w\- ]/g, "")
      .replaceAll(" ", "-"),
  );
  // A repeated heading gets a number.
  return names.map((name, i) => {
    const before = names.slice(0, i).filter((other) => other === name).length;
    return before === 0 ? name : `${name}-${before}`;
  });
};

describe("documents", () => {
  test("docs/reference/errors.md has exactly the codes, statuses and messages of ERRORS, in their order", () => {
    const rows = [...read("docs/reference/errors.md").matchAll(/^\| `([A-Z_]+)` \| ([A-Z_]+) \| (.+?) \| .+ \|$/gm)];
    const written = rows.map(([, code, status, message]) => ({ code, status, message }));
    expect(written).toEqual(Object.entries(ERRORS).map(([code, failure]) => ({ code, ...failure })));
  });

  test("every npm script that a page names exists", () => {
    const { scripts } = JSON.parse(read("package.json")) as { scripts: Record<string, string> };
    for (const page of PAGES) {
      for (const [, name] of read(page).matchAll(/npm run ([a-z]+(?::[a-z]+)?)/g))
        expect(scripts, page).toHaveProperty([name!]);
    }
  });

  test("the workflows run the suites that CONTRIBUTING.md says they run", () => {
    expect(read(".github/workflows/test.yml")).toMatch(/^ +- run: \.ci\/run$/m);
    expect(read(".github/workflows/nightly.yml")).toMatch(/^ +- run: \.ci\/run --nightly$/m);
  });

  test("every relative link of a page leads to a file", () => {
    for (const page of PAGES) {
      for (const [, path] of read(page).matchAll(/\]\(([^):#]+)(?:#[^)]*)?\)/g)) {
        expect(existsSync(join(dirname(page), path!)), `${page}: ${path}`).toBe(true);
      }
    }
  });

  test("every source that a page names exists", () => {
    for (const page of PAGES) {
      for (const [, path] of read(page).matchAll(/`((?:src|test|scripts|bench)\/[\w./-]+)`/g)) {
        expect(existsSync(path!), `${page}: ${path}`).toBe(true);
      }
    }
  });

  test("every link to a section, and every page that code or a message names, resolves", () => {
    for (const page of PAGES) {
      for (const [, path, heading] of read(page).matchAll(/\]\(([^):#]*\.md|)#([^)]+)\)/g)) {
        const target = path === "" ? page : join(dirname(page), path!);
        expect(headingsOf(target), `${page}: ${path}#${heading}`).toContain(heading);
      }
    }
    for (const file of SOURCES) {
      for (const [link, page, heading] of read(file).matchAll(/\b(docs\/[\w/-]+\.md)(?:#([\w-]+))?/g)) {
        expect(existsSync(page!), `${file}: ${link}`).toBe(true);
        if (heading !== undefined) expect(headingsOf(page!), `${file}: ${link}`).toContain(heading);
      }
    }
  });

  test("every section of the specification, rule and finding that the code cites exists", () => {
    const rules = read("docs/internals/spec/raft-notes.md");
    for (const file of SOURCES.filter((name) => name.endsWith(".ts"))) {
      // A citation may continue on the next line of its comment.
      const text = read(file).replaceAll(/\n *(?:\*|\/\/) */g, " ");
      for (const [citation, name, numbers] of text.matchAll(SECTIONS)) {
        const page = read(`docs/internals/spec/${name}.md`);
        const sections = [...page.matchAll(/^#+ (\d+(?:\.\d+)?)\.? /gm)].map(([, number]) => number);
        expect(sections, `${file}: ${citation}`).toEqual(expect.arrayContaining(numbers!.split(/, | and | to /)));
      }
      // Elsewhere, "S3" is a store, and "V8" an engine.
      if (/^src\/raft(-host)?\//.test(file)) {
        const ids = text.match(/\b[A-Z]\d\d?\b/g) ?? [];
        const unknown = ids.filter((id) => !rules.includes(`**${id}**`) && !rules.includes(`| ${id} |`));
        expect(unknown, file).toEqual([]);
      }
      for (const [path] of text.matchAll(/\bfindings\/[\w.-]*\w/g))
        expect(existsSync(path), `${file}: ${path}`).toBe(true);
    }
  });

  test("a function or type that a page links to is in that file", () => {
    for (const page of PAGES) {
      for (const [, text, path] of read(page).matchAll(/\[([^\]]*`\w+`[^\]]*)\]\(([^):#]+\.ts)\)/g)) {
        const source = read(join(dirname(page), path!));
        for (const [, name] of text!.matchAll(/`(\w+)`/g))
          expect(source, `${page}: ${name} in ${path}`).toMatch(new RegExp(`\\b${name}\\b`));
      }
    }
  });

  test("the reference does not link to sources or tests, which the package lacks", () => {
    for (const page of PAGES.filter((page) => page.startsWith("docs/reference/")))
      expect(read(page).match(/\]\([./]*(src|test|bench|scripts)\/.*?\)/g), page).toBeNull();
  });

  test("the API reference names only what the API has, and no source", () => {
    const page = read("docs/reference/api.md");
    expect(page).not.toContain("src/");
    const words = new Set(readdirSync("api").flatMap((report) => read(`api/${report}`).match(/\w+/g)!));
    const names = [...page.matchAll(/`(\w+)`/g)].map(([, name]) => name!);
    expect(names.filter((name) => !words.has(name))).toEqual([]);
  });

  test("the table of metrics is up to date: `npm run docs:metrics` updates it", () => {
    expect(read(METRICS_PAGE)).toBe(metricsText());
  });

  test("the README, the guides and the examples open a replica with the same options", () => {
    const defaults = [...PAGES, ...EXAMPLES].flatMap((file) => read(file).match(/const defaults = .*/g) ?? []);
    const withoutGrace = defaults.map((line) => line.replace(/autopilot(: \{ graceMs: \w+ \})?,/, "autopilot: true,"));
    expect(new Set(withoutGrace).size).toBe(1);
  });

  test("only the guide to embedding has a signal handler, and a second signal does not miss it", () => {
    const handlers = [...PAGES, ...EXAMPLES].flatMap((file) =>
      (read(file).match(/process\.(on|once)\((signal|"SIG)/g) ?? []).map((call) => `${file}: ${call}`),
    );
    expect(handlers).toEqual(["docs/guide/embedding.md: process.on(signal"]);
  });

  test("the reference says of each variable whether `env` reads, refuses or ignores it", () => {
    const tables = read("docs/reference/embedding.md").split("\n## ")[1]!.split("**These ").slice(1);
    const listed = tables.map(
      (text) =>
        text
          .match(/^\|.*/gm)!
          .join()
          .match(/(?<=`)[A-Z_]+(?=`)/g)!,
    );
    expect(listed.map((names) => names.map((name) => `QUORATE_${name}`).sort())).toEqual(
      [Object.keys(READ), REFUSED, IGNORED].map((flags) => flags.flatMap(variablesOf).sort()),
    );
  });

  test("the guide to frameworks prints the files of the NestJS example", () => {
    for (const name of ["store.module.ts", "main.ts", "throttler-storage.ts"]) {
      const code = read(`examples/nestjs/${name}`).replace(/^\/\*\*.*?\*\/\n/s, "");
      expect(read("docs/guide/frameworks.md")).toContain(`// ${name}\n${code}\`\`\``);
    }
  });

  test("the manifest and the compose file set the variables of Going to production, whatever the image is", () => {
    const page = read("docs/guide/production.md");
    for (const env of [MANIFEST_ENV, COMPOSE_ENV]) {
      const urls = ["QUORATE_LISTEN_CLIENT_URLS", "QUORATE_LISTEN_PEER_URLS"];
      expect(Object.keys(env).sort()).toEqual(["QUORATE_BACKUP_URL", "QUORATE_DATA_DIR", "QUORATE_DISCOVERY", ...urls]);
      for (const name of urls) expect(page).toContain(`| \`${name}\` | \`${env[name]}\``);
    }
    // With 0.0.0.0, a replica advertises the address of its default route.
    expect(page).toMatch(/^\| `QUORATE_LISTEN_PEER_URLS` .* private address/m);
  });

  test("the example's two manifests have the same Services, budget and container, so that one can replace the other", () => {
    const [deployment, statefulSet] = ["kubernetes", "statefulset"].map((name) => {
      const text = read(`examples/web-service/${name}.yaml`);
      return [/^apiVersion.*?^apiVersion: autoscaling/ms, /^ +containers:.*mountPath: .*?$/ms].map(
        (part) => part.exec(text)![0],
      );
    });
    expect(statefulSet).toEqual(deployment);
  });

  test("the README's example is examples/embedded.ts", () => {
    expect(read("README.md")).toContain(`\`\`\`ts\n${read("examples/embedded.ts").trimEnd()}\n\`\`\``);
  });
});
