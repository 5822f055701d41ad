/**
 * The bundles of the package, with paths below `dist`. scripts/build.mjs writes them.
 * docs/internals/design/code.md#package has the reasons.
 */
import { readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";

const at = (path) => fileURLToPath(new URL(`../${path}`, import.meta.url));
const { dependencies, engines } = JSON.parse(readFileSync(at("package.json"), "utf8"));

const ENTRIES = {
  "index.cjs": at("src/index.ts"),
  "testing.cjs": at("src/testing/index.ts"),
  "cli/main.js": at("src/cli/main.ts"),
  "cjs/thread-worker.js": at("src/embed/thread-worker.ts"),
};

const [OLDEST_NODE] = engines.node.match(/\d+/);
/** Each entry point begins with this, so that an old Node.js reports its version, and not some function that it lacks. */
const CHECK_OF_NODE = `if (parseInt(process.versions.node, 10) < ${OLDEST_NODE}) {
  throw new Error("quorate needs Node.js ${OLDEST_NODE} or newer, and this is " + process.version);
}`;

/** An application's bundler may make an ES module of our CommonJS, which has no `__filename`. */
const OWN_URL = 'require("node:url").pathToFileURL(typeof __filename === "string" ? __filename : process.argv[1]).href';

/**
 * The library, the testing kit, the command and the worker thread share their chunks. npm installs the `dependencies`.
 * msgpackr is bundled, because its extensions are global. So is x509: Yarn cannot load it, because it does not declare the peer
 * dependency asn1js. Users get a fix of a bundled library only with our next release. So no such library may parse untrusted
 * input: msgpackr only encodes, and x509 reads only the operator's own CA.
 */
export const forNode = (commit) => ({
  input: ENTRIES,
  platform: "node",
  external: Object.keys(dependencies).map((name) => new RegExp(`^${name}(/|$)`)),
  // Applications' bundlers and test runners parse this code, and not all of them know `using`.
  transform: { target: "es2025", define: { COMMIT: JSON.stringify(commit), "import.meta.url": OWN_URL } },
  output: {
    format: "cjs",
    strict: true,
    // V8 keeps the text of each file. With one character beyond Latin-1, all of them take two bytes.
    charset: "ascii",
    entryFileNames: "[name]",
    chunkFileNames: "cjs/[name].js",
    intro: ({ isEntry }) => (isEntry ? CHECK_OF_NODE : ""),
    // Jest has no `import()`.
    dynamicImportInCjs: false,
    // Each file slows the start. A group takes its modules with all that they import, unless an earlier group has it.
    codeSplitting: {
      groups: [
        // What every command needs.
        {
          name: "base",
          test: /src.(base.|(cli.exit|client.addresses|embed.environment|platform.(log|node.(clock|files)))\.ts)/,
        },
        {
          name: "client",
          test: /src.(concurrency.|(embed.connect|health.autopilot|protocol.(permission|readiness))\.ts)/,
        },
        // The client of a real etcd needs no code of a member.
        { name: "etcd", test: /src.protocol.(etcd.|folders\.ts)/ },
        // With `thread`, the application's thread loads no more than this. That includes the static imports of the worker's file.
        { name: "node", test: /src.(embed.(node|snapshot|thread)|transport.channel.port-listener)\.ts/ },
        // `saveSnapshot` verifies its file without the code of a member.
        { name: "snapshot-file", test: /src.(storage.snapshot-file|platform.node.checksum)\.ts/ },
        { name: "member", test: /src.embed.(autopilot|snapshot-storage)\.ts/ },
      ],
    },
    comments: { jsdoc: false, annotation: false },
  },
});

/**
 * Each bundle for browsers begins with this, so no class can be defined before it. Compilers of `using` fall back to the same
 * symbols. Constants of our own would change no global, but an application's bundler could then drop no disposable class.
 */
const DISPOSE_POLYFILL = ["dispose", "asyncDispose"]
  .map((name) => `Symbol.${name} ??= Symbol.for("Symbol.${name}");`)
  .join("\n");

/** A bundler cannot drop a property. So this removes the rules that only members read from the request table, and their code with them. */
const withoutMemberRules = {
  name: "without-member-rules",
  transform(code, id) {
    if (!id.endsWith("request-table.ts")) {
      if (/ruleOf\(.*"(adds|ui)"|\b(addedBy|requirementOf)\(/.test(code))
        this.error(`${id} reads a rule that browsers lack`);
      return null;
    }
    let rest = code;
    const visit = (node) => {
      if (node.type === "Property" && ["adds", "requires", "ui"].includes(node.key.name)) {
        const end = code[node.end] === "," ? node.end + 1 : node.end;
        // Spaces keep the positions for the source map.
        rest = rest.slice(0, node.start) + code.slice(node.start, end).replace(/./g, " ") + rest.slice(end);
      } else for (const child of Object.values(node)) if (typeof child === "object" && child !== null) visit(child);
    };
    visit(this.parse(code, { lang: "ts" }));
    return { code: rest, map: null };
  },
};

const forBrowsers = (input, output) => ({
  input: at(input),
  plugins: [withoutMemberRules],
  platform: "browser",
  resolve: { alias: { "msgpackr/pack": at("src/protocol/small-packr.ts"), "crc-32": at("src/base/small-crc32.ts") } },
  transform: { target: "es2025" },
  // The annotations tell an application's bundler which calls it may drop.
  output: {
    minify: true,
    comments: { legal: false, jsdoc: false, annotation: true },
    intro: DISPOSE_POLYFILL,
    ...output,
  },
});

/** `quorate/client`. Node.js prints the source line of an uncaught error, so it gets a file that is not minified. */
export const CLIENTS = [
  forBrowsers("src/browser.ts", { entryFileNames: "client.mjs", sourcemap: true }),
  forBrowsers("src/browser.ts", { entryFileNames: "client.node.mjs", minify: false }),
];

/** The compiler has checked all calls of the web UI. So the bundler may drop the client's checks of options, and their schemas. */
const withoutOptionChecks = {
  name: "without the checks of options",
  transform: (code, id) =>
    id === at("src/base/validate.ts")
      ? code.replace(/^export function (check|object|oneOf|schema)\b/gm, "/* @__NO_SIDE_EFFECTS__ */ $&")
      : null,
};

/** The two scripts of the web UI. The whole page must stay below 115 KB, compressed. */
export const UI = ["src/ui/start.ts", "src/ui/main.tsx"].map((input) => {
  const options = forBrowsers(input, { format: "iife", strict: true, comments: false });
  // These calls are shorter than those of the automatic runtime.
  const jsx = { runtime: "classic", pragma: "createElement", pragmaFrag: "Fragment" };
  const inject = { createElement: ["preact", "createElement"], Fragment: ["preact", "Fragment"] };
  return {
    ...options,
    transform: { ...options.transform, jsx, inject },
    plugins: [withoutOptionChecks],
    // The page imports no module only for its side effects.
    treeshake: { moduleSideEffects: false },
  };
});
