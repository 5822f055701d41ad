/**
 * Tests the npm tarball as users install it, on each runtime and with each bundler. `program.mjs` is the same
 * everywhere.
 */
import { isAscii } from "node:buffer";
import { cpSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { afterAll, beforeAll, expect, it } from "vitest";
import { Node } from "../../../src/index.ts";
import { findBun } from "../../support/bun.ts";
import { temporaryDir } from "../../support/directory.ts";
import { installPacked, ROOT, run } from "../../support/packages.ts";
import { binaryOf, installed, nodeOf } from "../../support/registry.ts";

const project = temporaryDir(afterAll);
const program = join(project, "program.mjs");
/** The paths of the files in the tarball. */
let packed: readonly string[] = [];

beforeAll(async () => {
  packed = await installPacked(project);
  cpSync(join(ROOT, "test/e2e/package/program.mjs"), program);
});

/** Each test has its own data directory. */
function folder(name: string): string {
  const dir = join(project, name);
  mkdirSync(dir);
  return dir;
}

/** The files below a directory, with their paths. */
function filesIn(dir: string): string[] {
  const entries = readdirSync(dir, { recursive: true, withFileTypes: true });
  return entries.filter((entry) => entry.isFile()).map((entry) => join(entry.parentPath, entry.name));
}

const bundledCode = (): string =>
  filesIn(join(project, "node_modules/quorate/dist/cjs"))
    .map((file) => readFileSync(file))
    .join("\n");

it("has the licences of what it bundles, and loads each dependency", () => {
  const licences = readFileSync(join(project, "node_modules/quorate/dist/LICENSES.txt"), "utf8");
  const bundled = [...licences.matchAll(/^(\S+) \d+\.\d+\.\d+ \(/gm)].map(([, name]) => name!);
  expect(bundled).toEqual(expect.arrayContaining(["@peculiar/x509", "msgpackr", "preact"]));

  const { dependencies } = JSON.parse(readFileSync(join(ROOT, "package.json"), "utf8")) as { dependencies: object };
  const code = bundledCode();
  const isLoaded = (name: string): boolean => new RegExp(`(require|resolve)\\(\\s*["\`]${name}["\`/]`).test(code);
  // `level` loads these two, which are dependencies only to pin their versions.
  expect(Object.keys(dependencies).filter((name) => !isLoaded(name))).toEqual(["abstract-level", "classic-level"]);
  // These parse untrusted input, so users must get their fixes from npm.
  expect(Object.keys(dependencies)).toEqual(expect.arrayContaining(["fast-jwt", "protobufjs", "ws"]));
});

it.each(["base", "client", "node", "snapshot-file", "member"])(
  "has only ASCII in %s.js, whose text stays in memory",
  (chunk) => {
    expect(isAscii(readFileSync(join(project, `node_modules/quorate/dist/cjs/${chunk}.js`)))).toBe(true);
  },
);

it("contains the docs that its error messages refer to", () => {
  const pages = new Set(bundledCode().match(/\bdocs\/[\w/-]+\.md/g));
  expect(pages.size).toBeGreaterThan(0);
  expect([...pages].filter((page) => !packed.includes(page))).toEqual([]);
});

it("contains each file and folder that the README links to", () => {
  const dir = join(project, "node_modules/quorate");
  const links = readFileSync(join(dir, "README.md"), "utf8").match(/(?<=\]\(|src=")[^)":#]+(?=[)"#])/g)!;
  expect(links).toContain("docs/guide/embedding.md");
  expect(links.filter((link) => !existsSync(join(dir, link)))).toEqual([]);
});

it("creates certificates and serves TLS", async () => {
  const dir = folder("tls");
  expect(await run(dir, "npx", "quorate", "certs", "init", "certs", "--hosts", "localhost")).toContain("ca.key");
  const tls = `import { connect, Node } from "quorate";
    const folder = (name, file) => ({ trustedCaFile: "certs/ca.crt", certFile: \`certs/\${name}/\${file}.crt\`, keyFile: \`certs/\${name}/\${file}.key\` });
    const node = await Node.open({ listenClientUrl: "https://localhost:0", tls: folder("localhost", "member") });
    const client = await connect({ endpoints: node.clientUrl, tls: folder("client", "client") });
    await client.put("greeting", "hello");
    console.log((await client.get("greeting")).kvs[0].text());
    await client.close();
    await node.close();`;
  writeFileSync(join(dir, "program.mjs"), tls);
  expect(await run(dir, "node", "program.mjs")).toBe("hello\n");
});

it.each(["msgpackr", "msgpackr/index-no-eval"])("ignores the application's extensions of %s", async (name) => {
  const dir = folder(`extensions-${name.length}`);
  // In this checkout, the build and the application find the same msgpackr.
  const program = `const load = require("node:module").createRequire(${JSON.stringify(join(ROOT, "package.json"))});
    load("${name}").addExtension({ Class: Uint8Array, type: 7, pack: (bytes) => bytes, unpack: (bytes) => bytes });
    load("./dist/index.cjs").Node.open().then(async (node) => {
      const client = node.client();
      await client.put("greeting", "hello", { prevKv: true });
      console.log(await client.getText("greeting"));
      await node.close();
    });`;
  writeFileSync(join(dir, "program.cjs"), program);
  expect(await run(dir, "node", "program.cjs")).toBe("hello\n");
});

it("passes publint and attw", { tags: ["nightly"], timeout: 600_000 }, async ({ skip }) => {
  const file = join(project, readdirSync(project).find((name) => name.endsWith(".tgz"))!);
  const tools = await installed("publint@0.3.25", "@arethetypeswrong/cli@0.18.6");
  if (tools === undefined) return skip("needs publint and attw from npm's registry");
  expect(await run(tools, "npx", "publint", "--strict", file)).toContain("All good");
  // `quorate/client` is an ES module only, because browsers read nothing else.
  const checked = await run(tools, "npx", "attw", "--ignore-rules", "cjs-resolves-to-esm", "--", file);
  expect(checked).toContain("No problems found");
});

it("its declarations refer to nothing that `@internal` has removed", async () => {
  const app = folder("declarations");
  writeFileSync(join(app, "app.mts"), 'import "quorate";\nimport "quorate/client";\nimport "quorate/testing";\n');
  const tsc = join(ROOT, "node_modules/ts7/bin/tsc");
  const types = ["--types", "node", "--typeRoots", join(ROOT, "node_modules/@types")];
  expect(await run(app, "node", tsc, "--noEmit", "--module", "nodenext", ...types, "app.mts")).toBe("");
});

it("type-checks with a recent TypeScript, under any `types` setting", { tags: ["nightly"], timeout: 600_000 }, async ({
  skip,
}) => {
  const tools = await installed("typescript@7.1.2", "@types/node@26.6.13");
  if (tools === undefined) return skip("needs typescript from npm's registry");
  const tsc = join(tools, "node_modules/.bin/tsc");
  const app = folder("compiled");
  const [first] = /(?<=```ts\n)[^`]+/.exec(readFileSync(join(ROOT, "README.md"), "utf8"))!;
  writeFileSync(join(app, "app.ts"), `${first}export * from "quorate/testing";\n`);
  writeFileSync(join(app, "package.json"), '{ "type": "module" }');
  mkdirSync(join(app, "node_modules"));
  symlinkSync(join(tools, "node_modules/@types"), join(app, "node_modules/@types"));
  const compile = () => run(app, tsc, "--noEmit", "--skipLibCheck", "false", "-p", ".");
  await run(app, tsc, "--init");
  expect(await compile()).toBe("");
  writeFileSync(join(app, "tsconfig.json"), '{ "compilerOptions": { "target": "es2022" } }');
  expect(await compile()).toBe("");
  expect(await run(app, "node", "app.ts")).toBe("hello\nI hold the lock\n");

  // A browser project has no Node.js types.
  rmSync(join(app, "node_modules"), { recursive: true });
  writeFileSync(
    join(app, "app.ts"),
    'import { connect } from "quorate/client";\nexport const client = await connect();\n',
  );
  expect(await compile()).toBe("");
});

it("loads few files, because each one slows the start", async () => {
  const dir = folder("few-files");
  writeFileSync(join(dir, "program.cjs"), 'require("quorate");\nconsole.log(Object.keys(require.cache).join("\\n"));');
  const files = (await run(dir, "node", "program.cjs")).split("\n");
  const own = files.filter((file) => /quorate.dist/.test(file));
  expect(own.length).toBeGreaterThan(0);
  expect(own.length).toBeLessThanOrEqual(25);
});

it.each(["", "autopilot: true, backup: { url: 'file:backups' }"])(
  "with `thread`, the application's thread loads no code of the member (%s)",
  async (options) => {
    const dir = folder(`thread-files-${options.length}`);
    const program = `require("quorate").Node.open({ dir: "data", thread: true, ${options} }).then(async (node) => {
      await node.client().put("a", "1");
      await node.close();
      console.log(Object.keys(require.cache).join("\\n"));
    });`;
    writeFileSync(join(dir, "program.cjs"), program);
    const files = (await run(dir, "node", "program.cjs")).split("\n");
    expect(files.filter((file) => /dist.cjs.client\.js/.test(file))).toHaveLength(1);
    expect(files.filter((file) => /dist.cjs.member|node_modules.(classic-level|protobufjs)/.test(file))).toEqual([]);
  },
);

it("a client that speaks the etcd v3 API loads no code of the member", async () => {
  await using node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0" });
  const dir = folder("etcd-files");
  const options = { endpoints: new URL(node.clientUrl!).host, protocol: "etcd" };
  const program = `require("quorate").connect(${JSON.stringify(options)}).then(async (client) => {
    await client.put("a", "1");
    await client.close();
    console.log(Object.keys(require.cache).join());
  });`;
  writeFileSync(join(dir, "program.cjs"), program);
  expect((await run(dir, "node", "program.cjs")).match(/(?<=dist.cjs.)(etcd|member)(?=\.js)/g)).toEqual(["etcd"]);
});

it.each([
  ["s3://bucket", "@aws-sdk/client-s3"],
  ["gs://bucket", "google-auth-library"],
  ["az://container?account=account", "@azure/storage-blob @azure/identity"],
])("does not install what %s needs, and names the command for it", async (url, packages) => {
  for (const name of packages.split(" ")) expect(existsSync(join(project, "node_modules", name))).toBe(false);
  const { stderr } = await run(project, "npx", "quorate", "snapshot", "list", url).catch((error) => error);
  expect(stderr).toContain(`cannot be loaded: run \`npm install ${packages}\``);
});

it("the command loads the client and the member only if it needs them", async () => {
  await using node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0" });
  const dir = folder("command-files");
  writeFileSync(join(dir, "list.cjs"), 'process.on("exit", () => console.log(Object.keys(require.cache).join()));');
  const main = join(project, "node_modules/quorate/dist/cli/main.js");
  const loaded = async (...args: readonly string[]) =>
    (await run(dir, "node", "-r", "./list.cjs", main, ...args)).match(/(?<=dist.cjs.)(base|client|member)(?=\.js)/g);
  const endpoints = ["--endpoints", node.clientUrl!];
  expect(await loaded("version")).toEqual(["base"]);
  for (const command of ["get a", "snapshot save backup.snap", "endpoint hashkv", "user list"]) {
    expect(await loaded(...command.split(" "), ...endpoints), command).toEqual(["base", "client"]);
  }
});

it.each([
  ["quorate", "Node.open({ nmae: 1 })", "the configuration is invalid: unknown option nmae"],
  ["quorate/client", "connect({ endpoints: 1 })", "the configuration is invalid: endpoints must be"],
])("an uncaught error prints its message, and no line of minified code: %s", async (name, call, message) => {
  const dir = folder(name.replace("/", "-"));
  writeFileSync(join(dir, "program.mjs"), `import * as quorate from "${name}";\nawait quorate.${call};`);
  const { stderr } = await run(dir, "node", "program.mjs").catch((error) => error);
  expect(stderr).toContain(`StoreError: quorate: ${message}`);
  expect(stderr).toMatch(/ at (Node\.open|(\w+\.)?check) /);
  expect(stderr).not.toMatch(/.{300}/);
});

it("keeps the names of classes and private methods in stack traces", async () => {
  const dir = folder("names");
  const late = `import { connect } from "quorate";
    const client = await connect({ endpoints: "127.0.0.1:1" });
    await client.close();
    try { await client.put("a", "1"); } catch (error) { console.log(error.constructor.name, error.stack); }`;
  writeFileSync(join(dir, "program.mjs"), late);
  const shown = await run(dir, "node", "program.mjs");
  expect(shown).toMatch(/^StoreError StoreError: /);
  expect(shown).toContain(" Client.");
  expect(shown).toMatch(/ #\w{3,} /);
});

const IN_THREAD = `async function main() {
  const node = await Node.open({ dir: "data", thread: true });
  await node.client().put("greeting", "hello");
  const text = await node.client().getText("greeting");
  await node.close();
  return text;
}`;
const PRINTED = `${IN_THREAD}\nmain().then(console.log);`;
const IMPORT = 'import { Node } from "quorate";';
const bin = (name: string): string => join(ROOT, "node_modules/.bin", name);

it.each([
  ["require", "app.cjs", `const { Node } = require("quorate");\n${PRINTED}`, ["node", "app.cjs"]],
  ["Node.js's type stripping", "app.mts", `${IMPORT}\n${PRINTED}`, ["node", "app.mts"]],
  [
    "vitest",
    "app.test.ts",
    `${IMPORT}\n${IN_THREAD}\ntest("thread", async () => console.log(await main()), 60_000);`,
    [bin("vitest"), "run", "--globals", "--pool=threads", "--root=."],
  ],
] as const)("runs a member in a worker thread under %s", async (name, file, source, [command, ...args]) => {
  const dir = folder(name);
  writeFileSync(join(dir, file), source);
  expect(await run(dir, command, ...args)).toMatch(/^hello$/m);
});

// These tests run concurrently because they mostly wait for the registry. So each may take as long as all together.
const LONG_TIMEOUT = { timeout: 600_000 };

it("runs a member in a worker thread under tsx, as an ES module and as CommonJS", {
  ...LONG_TIMEOUT,
  tags: ["nightly"],
}, async ({ skip }) => {
  const tools = await installed("tsx@4.23.18");
  if (tools === undefined) return skip("needs tsx from npm's registry");
  for (const file of ["app.mts", "app.cts"]) {
    const dir = folder(`tsx-${file}`);
    writeFileSync(join(dir, file), `${IMPORT}\n${PRINTED}`);
    expect(await run(dir, join(tools, "node_modules/.bin/tsx"), file), file).toMatch(/^hello$/m);
  }
});

/** CI tests one runtime and one bundler. The others run at night and before a release. */
const optionsOf = (isInCi: boolean) => ({ ...LONG_TIMEOUT, tags: isInCi ? [] : ["nightly"] });

for (const [name, find, ...words] of [
  ["The Node.js that built it", async () => process.execPath],
  ["Node.js 26.0", () => nodeOf("26.0.0")],
  ["Bun", findBun],
  ["Deno", () => binaryOf(`@deno/${process.platform}-${process.arch}-glibc`, "2.9.10", "deno"), "run", "-A"],
] as const) {
  const options = optionsOf(name === "The Node.js that built it");
  it.concurrent(`${name} runs a member, a client, a lock, a watch and the command`, options, async ({ skip }) => {
    const runtime = await find();
    if (runtime === undefined) return skip(`needs ${name} from npm's registry`);
    const main = join(project, "node_modules/quorate/dist/cli/main.js");
    const printed = await run(folder(name), runtime, ...words, program, ...words, main);
    expect(printed).toBe("watched built\ncommand jobs/1 built\npage 200\ndata built\nrestored built\n");
  });
}

it("a member's thread ends without a warning on Deno", optionsOf(false), async ({ skip }) => {
  const deno = await binaryOf(`@deno/${process.platform}-${process.arch}-glibc`, "2.9.10", "deno");
  if (deno === undefined) return skip("needs Deno from npm's registry");
  const source = join(folder("thread-on-deno"), "program.mjs");
  const withThread = `import { Node } from "quorate";
    const log = { debug() {}, info() {}, warn: console.log, error: console.log };
    const node = await Node.open({ thread: true, log });
    await node.client().put("greeting", "hello");
    await node.close();
    console.log("closed");`;
  writeFileSync(source, withThread);
  expect(await run(dirname(source), deno, "run", "-A", source)).toBe("closed\n");
});

it("a bundle needs no other package for a member in memory and a client", async ({ onTestFinished }) => {
  const [source, dir] = [join(folder("in-memory"), "program.mjs"), temporaryDir(onTestFinished)];
  const inMemory = `import { connect, Node } from "quorate";
    const node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0" });
    const client = await connect({ endpoints: node.clientUrl });
    await client.put("greeting", "hello");
    console.log(await client.getText("greeting"));
    await client.close();
    await node.close();`;
  writeFileSync(source, inMemory);
  await run(ROOT, "node", "test/e2e/package/bundle.mjs", "esbuild-esm", source, dir, ROOT);
  expect(await run(dir, "node", "index.js")).toBe("hello\n");
});

const TOOLS = [
  ...["rollup@5.2.1", "@rollup/plugin-commonjs@29.1.2", "@rollup/plugin-json@6.2.0"],
  ...["@rollup/plugin-node-resolve@16.1.0", "webpack@5.114.6", "@vercel/ncc@0.45.0", "@vercel/nft@1.11.36"],
];

for (const [tool, find, ...beside] of [
  ["esbuild", async () => ROOT, "level"],
  ["esbuild-esm", async () => ROOT, "level"],
  ["rolldown", async () => ROOT, "level"],
  ["rollup", () => installed(...TOOLS), "level"],
  ["webpack", () => installed(...TOOLS), "level"],
  ["ncc", () => installed(...TOOLS)],
  ["nft", () => installed(...TOOLS)],
] as const) {
  const title = `an application bundled with ${tool} runs in another directory`;
  it.concurrent(title, optionsOf(tool === "esbuild"), async ({ skip, onTestFinished }) => {
    const tools = await find();
    if (tools === undefined) return skip(`needs ${tool} from npm's registry`);
    const dir = temporaryDir(onTestFinished);
    await run(ROOT, "node", "test/e2e/package/bundle.mjs", tool, program, dir, tools);
    for (const name of beside) {
      mkdirSync(join(dir, "node_modules"));
      symlinkSync(join(project, "node_modules", name), join(dir, "node_modules", name));
    }
    const printed = (more: string): string => `watched built\ndata built\n${more}restored built\n`;
    // nft has copied the package itself.
    const missing = tool === "nft" ? "" : 'BAD_CONFIG needs the package "quorate"\n';
    expect(await run(dir, "node", "index.js")).toBe(printed(missing));
    if (tool === "nft") return;
    mkdirSync(join(dir, "node_modules"), { recursive: true });
    symlinkSync(join(project, "node_modules/quorate"), join(dir, "node_modules/quorate"));
    for (const name of ["data", "restored", "backup.snap"]) rmSync(join(dir, name), { recursive: true });
    expect(await run(dir, "node", "index.js")).toBe(printed(""));
  });
}
