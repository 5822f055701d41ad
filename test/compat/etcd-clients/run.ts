/**
 * `node test/compat/etcd-clients/run.ts [--only NAME,...] [--user] [--etcd BINARY [--record]]`: runs every client's
 * program on quorate, or on another binary that takes etcd's flags. `--user` enables authentication. `--record` saves
 * the output as expected: use it only with a real etcd.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { flags } from "../../../scripts/arguments.ts";
import { QUORATE } from "../../support/etcd-cluster.ts";
import { expectedFile, hasTool, PROGRAMS, transcript } from "../../support/etcd-programs.ts";

const { values } = flags({
  options: {
    only: { type: "string" },
    user: { type: "boolean", default: false },
    etcd: { type: "string" },
    record: { type: "boolean", default: false },
  },
});
const chosen = values.only?.split(",") ?? PROGRAMS.map(({ name }) => name);
const unknown = chosen.filter((name) => !PROGRAMS.some((program) => program.name === name));
if (unknown.length > 0)
  throw new RangeError(`no program ${unknown.join()}: ${PROGRAMS.map(({ name }) => name).join()}`);
if (values.record && values.etcd === undefined) throw new RangeError("--record needs --etcd, a real one");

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
