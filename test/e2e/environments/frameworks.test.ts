/** Runs the docs' code for frameworks, edge functions and test runners literally. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { build } from "esbuild";
import { expect, it, onTestFinished } from "vitest";
import { temporaryDir } from "../../support/directory.ts";
import { openNode } from "../../support/node.ts";
import { ROOT, run, withPackages } from "../../support/packages.ts";
import { binaryOf, installed } from "../../support/registry.ts";

const LONG_TIMEOUT = { timeout: 600_000 };

/** The first code block after these words. */
function codeBlockAfter(page: string, words: string): string {
  const [, after] = readFileSync(join(ROOT, "docs/guide", page), "utf8").split(words);
  return /```\w+\n([\s\S]*?)```/.exec(after ?? expect.fail(`no "${words}" in ${page}`))![1]!;
}

/** The guide's substitutions for Valtio. */
const VALTIO = {
  "{ markRaw, reactive }": "{ proxy, ref }",
  "reactive(": "proxy(",
  "markRaw(": "ref(",
  vue: "valtio/vanilla",
};

it.for([
  ["vue", "3.5.48", {}],
  ["valtio", "2.3.2", VALTIO],
] as const)(
  "a client works in the state of %s",
  { ...LONG_TIMEOUT, tags: ["nightly"] },
  async ([framework, version, names], { skip }) => {
    const tools = await installed(`${framework}@${version}`);
    if (tools === undefined) return skip(`needs ${framework} from npm's registry`);
    const node = await openNode();
    const dir = temporaryDir();
    withPackages(dir, "quorate");
    symlinkSync(join(tools, "node_modules", framework), join(dir, "node_modules", framework));
    const piece = Object.entries(names).reduce(
      (code, [old, name]) => code.replace(old, name),
      codeBlockAfter("browsers.md", "## Reactive state in Vue and Valtio"),
    );
    const program = `import { connect } from "quorate";
    const client = await connect({ endpoints: "${node.clientUrl}" });
    await client.put("greeting", "hello");
    ${piece}
    console.log(state.greeting);
    await client.close();`;
    writeFileSync(join(dir, "program.mjs"), program);
    expect(await run(dir, "node", "program.mjs")).toBe("hello\n");
  },
);

it("an edge function opens a client for each request", { ...LONG_TIMEOUT, tags: ["nightly"] }, async ({ skip }) => {
  const machine = `${process.platform}-${process.arch === "x64" ? "64" : process.arch}`;
  const workerd = await binaryOf(`@cloudflare/workerd-${machine}`, "1.20261211.1", "workerd");
  if (workerd === undefined) return skip("needs workerd from npm's registry");
  const node = await openNode();
  await node.client().put("greeting", "hello");
  const dir = temporaryDir();
  writeFileSync(join(dir, "worker.js"), codeBlockAfter("browsers.md", "## In edge functions"));
  cpSync(join(ROOT, "dist/client.mjs"), join(dir, "client.mjs"));
  const config = `using Workerd = import "/workerd/workerd.capnp";
    const config :Workerd.Config = (
      services = [(name = "main", worker = .worker), (name = "internet", network = (allow = ["local"]))],
      sockets = [(name = "http", address = "127.0.0.1:0", http = (), service = "main")],
    );
    const worker :Workerd.Worker = (
      modules = [(name = "worker.js", esModule = embed "worker.js"), (name = "quorate/client", esModule = embed "client.mjs")],
      bindings = [(name = "QUORATE", text = "${node.clientUrl}")],
      compatibilityDate = "2025-09-01",
    );`;
  writeFileSync(join(dir, "config.capnp"), config);
  const serving = spawn(workerd, ["serve", "--control-fd=1", "config.capnp"], {
    cwd: dir,
    stdio: ["ignore", "pipe", 2],
  });
  onTestFinished(async () => {
    serving.kill("SIGKILL");
    await once(serving, "close");
  });
  const [line] = (await once(serving.stdout!, "data")) as [Buffer];
  const { port } = JSON.parse(line.toString()) as { port: number };
  const ask = async (): Promise<string> => (await fetch(`http://127.0.0.1:${port}`)).text();
  expect(await ask()).toBe("hello");
  expect(await Promise.all([ask(), ask(), ask()])).toEqual(["hello", "hello", "hello"]);
});

it("Jest tests browser code with jsdom", { ...LONG_TIMEOUT, tags: ["nightly"] }, async ({ skip }) => {
  const tools = await installed("jest@30.5.2", "jest-environment-jsdom@30.5.2", "jest-fixed-jsdom@0.0.11");
  if (tools === undefined) return skip("needs Jest from npm's registry");
  const dir = temporaryDir();
  writeFileSync(join(dir, "jest.config.json"), codeBlockAfter("testing.md", "**Tests with jsdom.**"));
  withPackages(dir, "quorate");
  for (const name of ["jest", "jest-fixed-jsdom"])
    symlinkSync(join(tools, "node_modules", name), join(dir, "node_modules", name));
  const tested = `const { connect } = require("quorate/client");
    const { Node } = require("quorate");
    test("both entries work", async () => {
      document.body.textContent = "hello";
      const node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0" });
      const client = await connect({ endpoints: node.clientUrl });
      await client.put("greeting", document.body.textContent);
      expect(await client.getText("greeting")).toBe("hello");
      await client.close();
      await node.close();
    });`;
  writeFileSync(join(dir, "page.test.js"), tested);
  // On a busy machine, Jest's own five seconds are too few.
  await run(dir, "node", "node_modules/jest/bin/jest.js", "--watchman=false", "--testTimeout=120000");
});

it("hot-reloaded code reuses the open member", async () => {
  const dir = temporaryDir();
  withPackages(dir, "quorate");
  const code = codeBlockAfter("embedding.md", "## In Next.js and other frameworks");
  expect(code).toContain('dir: "/var/lib/shop/data"');
  writeFileSync(join(dir, "member.mjs"), code.replace('"/var/lib/shop/data"', JSON.stringify(join(dir, "data"))));
  const program = `import { Node } from "quorate";
    const [before, after] = [await import("./member.mjs?1"), await import("./member.mjs?2")];
    await (await before.openMember()).client().put("greeting", "hello");
    const member = await after.openMember();
    console.log(await member.client().getText("greeting"));
    await Node.open({ dir: "data" }).catch((error) => console.log(error.message));
    await member.close();`;
  writeFileSync(join(dir, "program.mjs"), program);
  expect(await run(dir, "node", "program.mjs")).toMatch(/^hello\n.*keep the member in `globalThis`\n$/);
});

it("the error for a bundled LevelDB, as in Next.js, names the setting to change", async () => {
  const dir = temporaryDir();
  withPackages(dir, "quorate");
  const contents = `import { Node } from "quorate"; Node.open({ dir: "data" }).catch((error) => console.log(error.message));`;
  const outfile = join(temporaryDir(), "program.cjs");
  await build({ stdin: { contents, resolveDir: dir }, outfile, bundle: true, platform: "node", format: "cjs" });
  expect(await run(dir, "node", outfile)).toContain('in Next.js: set serverExternalPackages: ["quorate"]');
});

it("Angular does not wait for an idle client", { ...LONG_TIMEOUT, tags: ["nightly"] }, async ({ skip }) => {
  const tools = await installed("zone.js@0.16.4");
  if (tools === undefined) return skip("needs zone.js from npm's registry");
  const node = await openNode();
  const dir = temporaryDir();
  withPackages(dir, "quorate");
  symlinkSync(join(tools, "node_modules/zone.js"), join(dir, "node_modules/zone.js"));
  const contents = `import "zone.js";
    import { connect } from "quorate/client";
    const tell = (words) => { console.log(words); process.exit(); };
    setTimeout(tell, 10_000, "it waits for ever");
    let [isRead, isBusy] = [false, false];
    const look = () => isRead && !isBusy && tell("it goes on");
    const onHasTask = (_, __, ___, { macroTask }) => { isBusy = macroTask; look(); };
    Zone.current.fork({ name: "Angular", onHasTask }).run(async () => {
      const client = await connect({ endpoints: "${node.clientUrl}" });
      await client.get("greeting");
      isRead = true;
      look();
    });`;
  const outfile = join(dir, "program.mjs");
  // zone.js does not see past an `await`, so Angular's build turns each into promises.
  const supported = { "async-await": false, "async-generator": false, "for-await": false };
  await build({ stdin: { contents, resolveDir: dir }, outfile, bundle: true, format: "esm", supported });
  expect(await run(dir, "node", "program.mjs")).toBe("it goes on\n");
});
