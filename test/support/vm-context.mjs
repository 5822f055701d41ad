/**
 * Runs the built package in a separate `vm` context, as test runners do. There `Error` and, with the argument "bytes",
 * `Uint8Array` are not Node's classes. Prints the results of the same calls inside and outside the context.
 */
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { dirname, join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import vm from "node:vm";

const ENTRY = fileURLToPath(new URL("../../dist/index.cjs", import.meta.url));
const require = createRequire(ENTRY);

const context = vm.createContext({});
const world = vm.runInContext("this", context);
for (const name of Object.getOwnPropertyNames(globalThis)) {
  if (!(name in world)) Object.defineProperty(world, name, Object.getOwnPropertyDescriptor(globalThis, name));
}
Object.assign(world, { global: world }, process.argv[2] === "bytes" ? {} : { ArrayBuffer, Uint8Array });

const modules = new Map();

/** Files are loaded into the context. Libraries and Node's own modules come from outside. */
function load(file) {
  if (modules.has(file)) return modules.get(file).exports;
  const module = { exports: {} };
  modules.set(file, module);
  const names = ["module", "exports", "require", "__filename"];
  const run = vm.compileFunction(readFileSync(file, "utf8"), names, { parsingContext: context, filename: file });
  run(
    module,
    module.exports,
    (name) => (name.startsWith(".") ? load(resolve(dirname(file), name)) : require(name)),
    file,
  );
  return module.exports;
}

const [outside, inside] = [require(ENTRY), load(ENTRY)];

const root = mkdtempSync(join(tmpdir(), "quorate-world-"));
const taken = createServer().listen(0, "127.0.0.1");
await new Promise((ready) => taken.once("listening", ready));
const port = taken.address().port;
const holder = await outside.Node.open({ dir: join(root, "held") });

const WAYS = {
  "a port that is taken": ({ Node }) => Node.open({ listenClientUrl: `ws://127.0.0.1:${port}` }),
  "a directory in use": ({ Node }) => Node.open({ dir: join(root, "held") }),
  "a directory that is a file": ({ Node }) => Node.open({ dir: fileURLToPath(import.meta.url) }),
  "a file that is missing": ({ snapshotStatus }) => snapshotStatus(join(root, "missing")),
};
const heard = {};
for (const [way, call] of Object.entries(WAYS)) {
  const codes = [];
  for (const from of [outside, inside]) {
    codes.push(
      await call(from).then(
        () => "done",
        // Use the other copy's check, because an application may see errors from both.
        (error) => (outside.StoreError.is(error) ? error.code : `${error}`),
      ),
    );
  }
  heard[way] = codes;
}

const node = await inside.Node.open({ dir: join(root, "own"), listenClientUrl: "ws://127.0.0.1:0" });
const remote = await inside.connect({ endpoints: node.clientUrl });
for (const [way, client] of Object.entries({ "in process": node.client(), "over a socket": remote })) {
  await client.put(Buffer.from("ä"), Buffer.from(way));
  const { kvs } = await client.get("ä");
  heard[`bytes ${way}`] = [way, Buffer.from(kvs[0].value).toString()];
}
await remote.close();
await node.close();
await holder.close();
taken.close();
rmSync(root, { recursive: true });
process.stdout.write(JSON.stringify(heard));
