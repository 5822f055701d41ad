/**
 * Runs the built package in a separate `vm` context, as test runners do. There `Error` and, with the argument "bytes",
 * `Uint8Array` are not Node's classes. Prints the results of the same calls inside and outside the context. Needs
 * `--experimental-vm-modules`.
 */
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { isBuiltin } from "node:module";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { dirname, join, resolve } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import vm from "node:vm";

const ENTRY = fileURLToPath(new URL("../../dist/index.js", import.meta.url));

const context = vm.createContext({});
const world = vm.runInContext("this", context);
for (const name of Object.getOwnPropertyNames(globalThis)) {
  if (!(name in world)) Object.defineProperty(world, name, Object.getOwnPropertyDescriptor(globalThis, name));
}
Object.assign(world, { global: world }, process.argv[2] === "bytes" ? {} : { ArrayBuffer, Uint8Array });

const modules = new Map();

/** Files are loaded into the context. Libraries and Node's own modules come from outside. */
async function load(specifier, from) {
  const isFile = specifier.startsWith(".") || specifier.startsWith("/");
  const identifier = isFile ? resolve(dirname(from), specifier) : specifier;
  const known = modules.get(identifier);
  if (known !== undefined) return known;
  let made;
  if (isFile) {
    made = new vm.SourceTextModule(readFileSync(identifier, "utf8"), {
      context,
      identifier,
      initializeImportMeta: (meta) => {
        meta.url = pathToFileURL(identifier).href;
      },
      importModuleDynamically: async (name) => run(await load(name, identifier)),
    });
  } else {
    const real = await import(isBuiltin(identifier) ? identifier : import.meta.resolve(identifier));
    const names = Object.keys(real);
    const fill = () => {
      for (const name of names) made.setExport(name, real[name]);
    };
    made = new vm.SyntheticModule(names, fill, { context, identifier });
  }
  modules.set(identifier, made);
  return made;
}

async function run(module) {
  if (module.status === "unlinked") await module.link((name, from) => load(name, from.identifier));
  if (module.status !== "evaluated") await module.evaluate();
  return module;
}

const outside = await import(ENTRY);
const { namespace: inside } = await run(await load(ENTRY, "/"));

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
