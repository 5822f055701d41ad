/**
 * `npx tsx test/compat/etcd-clients/run.ts [--only NAME,...] [--user] [--node 22,24,26] [--etcd BINARY [--record]]`:
 * runs every client's program on quorate, or on another binary that takes etcd's flags. `--user` enables
 * authentication. `--node` runs the members, the programs and the unit tests of the etcd v3 API on each given Node.js
 * release. `--record` saves the output as expected: use it only with a real etcd.
 */
import { spawnSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { delimiter, dirname } from "node:path";
import { fileURLToPath } from "node:url";
import { flags } from "../../../scripts/arguments.ts";
import { QUORATE } from "../../support/etcd-cluster.ts";
import { expectedFile, hasTool, nodeOf, PROGRAMS, transcript } from "../../support/etcd-programs.ts";

const ROOT = fileURLToPath(new URL("../../..", import.meta.url));
/** The unit tests of the code that only etcd clients use. */
const ETCD_API_TESTS = [
  "test/unit/transport/http2",
  "test/unit/transport/hpack",
  "test/unit/transport/one-port",
].concat(["grpc", "gateway", "etcd-listener"].map((name) => `test/unit/server/${name}`));

const { values } = flags({
  options: {
    only: { type: "string" },
    user: { type: "boolean", default: false },
    node: { type: "string" },
    etcd: { type: "string" },
    record: { type: "boolean", default: false },
  },
});
const chosen = values.only?.split(",") ?? PROGRAMS.map(({ name }) => name);
const unknown = chosen.filter((name) => !PROGRAMS.some((program) => program.name === name));
if (unknown.length > 0)
  throw new RangeError(`no program ${unknown.join()}: ${PROGRAMS.map(({ name }) => name).join()}`);
if (values.record && values.etcd === undefined) throw new RangeError("--record needs --etcd, a real one");

if (values.node !== undefined) {
  for (const version of values.node.split(",")) {
    const node = nodeOf(version);
    const PATH = [dirname(node), process.env.PATH].join(delimiter);
    const run = (...words: readonly string[]): number | null =>
      spawnSync(node, words, { cwd: ROOT, env: { ...process.env, PATH }, stdio: "inherit" }).status;
    console.log(`on Node.js ${spawnSync(node, ["--version"], { encoding: "utf8" }).stdout.trim()}`);
    const tests = run("node_modules/vitest/vitest.mjs", "run", ...ETCD_API_TESTS);
    const programs = run("--import", "tsx", fileURLToPath(import.meta.url), "--only", chosen.join());
    if (tests !== 0 || programs !== 0) process.exitCode = 1;
  }
  process.exit();
}

for (const program of PROGRAMS.filter(({ name }) => chosen.includes(name))) {
  if (!hasTool(program)) {
    console.log(`skipped: ${program.name} (needs ${program.tool})`);
    continue;
  }
  const start = performance.now();
  const printed = await transcript(program, values.etcd ?? QUORATE, values.user);
  const seconds = ((performance.now() - start) / 1_000).toFixed(1);
  const file = expectedFile(program);
  if (values.record) writeFileSync(file, printed);
  const onEtcd = readFileSync(file, "utf8").split("\n");
  const expected = values.user ? onEtcd.map((line) => program.asUser?.[line] ?? line) : onEtcd;
  const lines = printed.split("\n");
  const first = Array.from({ length: Math.max(lines.length, expected.length) }, (_, i) => i).find(
    (i) => lines[i] !== expected[i],
  );
  console.log(`${first === undefined ? "same" : "DIFFERENT"}: ${program.name}, ${lines.length} lines, ${seconds} s`);
  if (first === undefined) continue;
  process.exitCode = 1;
  console.log(
    `line ${first + 1}, etcd:\n  ${expected[first]}\nthis one:\n  ${lines.slice(first, first + 40).join("\n  ")}`,
  );
}
