/**
 * etcd's own tests, on quorate:
 *
 *     git clone --branch v3.7.1 https://github.com/etcd-io/etcd
 *     node test/compat/etcd-clients/upstream.ts --checkout etcd [--suite e2e] [--run PATTERN] [--skip PATTERN] [--etcd BINARY]
 *
 * `tests/common` drives members through the real `etcdctl`. Members are quorate behind etcd's flags (`as-etcd.mjs`), or another binary
 * for comparison. Needs Go; nothing of etcd is kept here. The last line is `N passed, N failed, N skipped`.
 * After a test that fails with a server still stopping, etcd's framework skips the rest: run it again, or without that test.
 */
import { spawn, spawnSync } from "node:child_process";
import { createWriteStream, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { flags } from "../../../scripts/arguments.ts";
import { QUORATE } from "../../support/etcd-cluster.ts";

interface Suite {
  readonly run: string;
  /** quorate has no separate HTTP port. Patterns for subtests come last, because Go ignores what follows them. */
  readonly skip: string;
  /** The tests that may fail, with the reason. */
  readonly expected: Readonly<Record<string, string>>;
}

const SUITES: Readonly<Record<string, Suite>> = {
  common: {
    run: ".",
    // `TestAuthority` reads the debug log of Go's HTTP/2 library.
    skip: "^TestAuthority",
    expected: {
      TestAlarm: "waits for the alarm that it disarms; a member releases it by itself as soon as it has space again",
      TestVerifyHashKVAfterCompactAndDefrag:
        "etcd remembers the hash from before the compaction, until it restarts; here the response is about what is stored",
      TestMemberAdd: "expects a rejection in the first 5 s after a start; quorate waits until the members count",
      TestMemberRemove: "as TestMemberAdd",
    },
  },
  // Only the client tests. The rest cover etcd's files, log, upgrades and failpoints. etcd's network partition blocks
  // one dial direction, which does not separate members that share one connection for both directions.
  e2e: {
    run: [
      "^TestCurl|^TestCtlV3(Put|Get|Del|Lease|Lock|Elect|Watch|Member|MoveLeader|MakeMirror|ConsistentMember|Version|Dial)",
      "^TestHTTP|^TestConnectionMultiplexing|^TestRemoveNonExisting|^TestTxnRange|^TestLeaseRevoke",
      "^TestWatchDelayFor(Event|Manual)|^TestGracefulShutdown",
      "^TestCtlV3(Auth|Role)|^TestAuthCluster|^TestWatchWithLowPermission",
    ].join("|"),
    // `AuthSnapshot` opens the backup with etcd's own tools.
    skip: [
      "CtlV3.*ClientTLS|ClientAutoTLS|PeerTLS|_TLS_|CRL|Cipher|HTTPScheme|Issue1|AuthSnapshot|Medium|Large|DisableFastKeepAlive",
      "/SeparateHTTP|/Secure|/ServerTLS|/allTLS|/clientTLS|/^TLS|/network_partitioned|/corrupt|//ClientTLS",
    ].join("|"),
    expected: {
      TestConnectionMultiplexing: "also asks for `/debug/vars`, where Go programs show their memory",
      TestCtlV3GetFormat: "expects the very id that etcd gives its cluster",
      TestCurlV3MaintenanceStatus:
        "expects the version of the checkout; quorate says which release's protocol it speaks",
      TestCurlV3MaintenanceDowngrade:
        "a downgrade is rejected with a named error: data of quorate opens in no release of etcd",
    },
  },
};

const { values } = flags({
  options: {
    checkout: { type: "string" },
    suite: { type: "string", default: "common" },
    run: { type: "string" },
    skip: { type: "string" },
    etcd: { type: "string", default: QUORATE },
    log: { type: "string" },
  },
});
if (values.checkout === undefined)
  throw new RangeError("--checkout DIR: a checkout of etcd's repository, such as v3.7.1");
const suite = SUITES[values.suite];
if (suite === undefined) throw new RangeError(`--suite ${Object.keys(SUITES).join(" or ")}`);
const checkout = resolve(values.checkout);
const binaries = mkdtempSync(join(tmpdir(), "quorate-upstream-"));
process.once("exit", () => rmSync(binaries, { recursive: true, force: true }));

function build(directory: string, ...words: readonly string[]): void {
  const { status } = spawnSync("go", [...words], {
    cwd: join(checkout, directory),
    stdio: ["ignore", "inherit", "inherit"],
    env: { ...process.env, GOFLAGS: "-buildvcs=false" },
  });
  if (status !== 0) throw new Error(`go ${words.join(" ")} failed in ${directory}`);
}

console.log("building etcd's tests: some minutes the first time");
writeFileSync(join(binaries, "etcd"), `#!/bin/sh\nexec '${resolve(values.etcd)}' "$@"\n`, { mode: 0o755 });
for (const tool of ["etcdctl", "etcdutl"]) build(tool, "build", "-o", join(binaries, tool), ".");
const tests = join(binaries, "tests");
build("tests", "test", "-tags", "e2e", "-c", "-o", tests, `./${values.suite}`);

const log = values.log === undefined ? undefined : createWriteStream(values.log);
const words = [
  "-test.v",
  "-test.timeout=60m",
  "-test.run",
  values.run ?? suite.run,
  "-test.skip",
  values.skip ?? suite.skip,
  "-bin-dir",
  binaries,
];
const run = spawn(tests, words, {
  cwd: join(checkout, "tests", values.suite),
  stdio: ["ignore", "pipe", "inherit"],
  env: { ...process.env, E2E_TEST_MINIMAL: "true" },
});
for (const signal of ["SIGINT", "SIGTERM"] as const) process.once(signal, () => run.kill(signal));

interface Result {
  readonly name: string;
  readonly result: string;
  readonly seconds: number;
}
const results: Result[] = [];
for await (const line of createInterface({ input: run.stdout })) {
  log?.write(`${line}\n`);
  const [, result, name, seconds] = /^\s*--- (PASS|FAIL|SKIP): (\S+) \(([\d.]+)s\)$/.exec(line) ?? [];
  if (result === undefined || name === undefined) continue;
  results.push({ name, result, seconds: Number(seconds) });
  if (!name.includes("/")) console.log(`${result} ${name} ${seconds} s`);
}

const whole = results.filter(({ name }) => !name.includes("/"));
const failed = whole.filter(({ result }) => result === "FAIL");
const unexpected = failed.filter(({ name }) => suite.expected[name] === undefined);
console.log("");
for (const { name } of failed) {
  const parts = results.filter((each) => each.result === "FAIL" && each.name.startsWith(`${name}/`));
  console.log(`FAILED: ${name}${suite.expected[name] === undefined ? "" : ` (expected: ${suite.expected[name]})`}`);
  for (const part of parts) console.log(`        ${part.name.slice(name.length)}`);
}
const count = (wanted: string): number => whole.filter(({ result }) => result === wanted).length;
console.log(`${count("PASS")} passed, ${failed.length} failed, ${count("SKIP")} skipped`);
process.exitCode = unexpected.length === 0 && whole.length > 0 ? 0 : 1;
