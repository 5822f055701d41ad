/** Unmodified third-party etcd clients: a small program for each, how to run it, and its transcript on a real etcd. */
import { spawn, spawnSync } from "node:child_process";
import { copyFileSync, cpSync, existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { EtcdCluster } from "./etcd-cluster.ts";
import { EtcdUsers } from "./etcd-users.ts";
import { installerEnv } from "./installer-env.ts";

const HERE = fileURLToPath(new URL("../compat/etcd-clients/", import.meta.url));
/** The build cache of the programs. `npm ci` clears it. */
const CACHE = fileURLToPath(new URL("../../node_modules/.cache/quorate-clients", import.meta.url));
/** Only catches hangs. */
const RUN_MS = 110_000;

export interface Program {
  readonly name: string;
  /** The tool that must be there. */
  readonly tool: string;
  /** In `npm run test:nightly`. Others run by `node test/compat/etcd-clients/run.ts`. */
  readonly inCi: boolean;
  /**
   * Builds or installs what it needs, and returns the command line. Throws `Unreachable` if a registry does not
   * respond.
   */
  readonly prepare: () => readonly string[];
  /** How many members it needs. Default 1. */
  readonly members?: number;
  /** Only catches hangs. Default `RUN_MS`. */
  readonly runMs?: number;
  /** The lines that differ from `expected/` with authentication enabled, as they do on etcd. */
  readonly asUser?: Readonly<Record<string, string>>;
  /**
   * Extracts the deterministic part of the output. The whole output is kept in
   * `node_modules/.cache/quorate-clients/NAME.log`.
   */
  readonly show?: (output: string) => string;
}

/** The packages that a program needs could not be fetched. That says nothing about quorate. */
export class Unreachable extends Error {}

const python = (file: string, needs: string) => (): readonly string[] => {
  const requirements = join(HERE, "python", needs);
  const venv = join(CACHE, needs);
  const [interpreter, done] = [join(venv, "bin/python"), join(venv, "complete")];
  if (!existsSync(done) || !readFileSync(done).equals(readFileSync(requirements))) {
    rmSync(venv, { recursive: true, force: true });
    fetch("python3", "-m", "venv", venv);
    fetch(interpreter, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "-r", requirements);
    copyFileSync(requirements, done);
  }
  return [interpreter, join(HERE, "python", file)];
};

/**
 * These programs check responses, not speed. Without optimizations and debug information, the first build takes a third
 * less.
 */
const FAST_BUILD_FLAGS = ["-tags=grpcnotrace", "-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w"];
/** Go then needs no C compiler. Its own compiler collects garbage less often, which saves a fifth. */
const BUILD_ENV = ["CGO_ENABLED=0", "GOGC=400"];

/** Builds a program of the folder `go`. Gives the binary. */
export function buildGo(folder: string): string {
  const binary = join(CACHE, `go-${folder === "." ? "clientv3" : folder}`);
  mkdirSync(CACHE, { recursive: true });
  fetch("go", "-C", join(HERE, "go"), "mod", "download");
  const args = ["-C", join(HERE, "go"), "-buildvcs=false", ...FAST_BUILD_FLAGS, "-o", binary, `./${folder}`];
  run("env", ...BUILD_ENV, "go", "build", ...args);
  return binary;
}

/** Builds the program of this module, which takes a while the first time. Throws `Unreachable` without Go, too. */
function buildModule(name: "etcd" | "control-plane" | "h2spec", main: string = "."): string {
  const binary = join(CACHE, name);
  const sources = join(HERE, name);
  const [versions, done] = [join(sources, "go.sum"), `${binary}.sum`];
  if (existsSync(done) && readFileSync(done).equals(readFileSync(versions))) return binary;
  mkdirSync(CACHE, { recursive: true });
  fetch("go", "-C", sources, "mod", "download");
  // Several tests may build it at the same time, and start what the others have built.
  const own = `${binary}-${process.pid}`;
  run("env", ...BUILD_ENV, "go", "build", "-C", sources, "-buildvcs=false", ...FAST_BUILD_FLAGS, "-o", own, main);
  renameSync(own, binary);
  copyFileSync(versions, done);
  return binary;
}

export const buildEtcd = (): string => buildModule("etcd");
export const buildH2spec = (): string => buildModule("h2spec", "github.com/summerwind/h2spec/cmd/h2spec");
export const buildControlPlane = (): string => buildModule("control-plane");

/** The driver of etcd's robustness suite. It is optimized, because its linearizability checker needs much CPU time. */
export function buildRobustness(): string {
  const sources = fileURLToPath(new URL("../robustness/etcd", import.meta.url));
  const binary = join(CACHE, "robustness");
  mkdirSync(CACHE, { recursive: true });
  fetch("go", "-C", sources, "mod", "download");
  const flags = ["-buildvcs=false", "-tags=grpcnotrace", "-gcflags=all=-dwarf=false", "-ldflags=-w"];
  run("env", ...BUILD_ENV, "go", "build", "-C", sources, ...flags, "-o", binary);
  return binary;
}

const KUBERNETES = "v0.37.4";

/**
 * The tests of the storage layer of Kubernetes' API server, built from the public Go module. They start an etcd within their own process; our
 * `testserver` starts SERVER_BINARY in its place.
 */
function buildKubernetes(): string {
  const sources = join(CACHE, `kubernetes-${KUBERNETES}`);
  const binary = join(sources, "etcd3.test");
  if (!existsSync(sources)) {
    const found = fetch("go", "mod", "download", "-json", `k8s.io/apiserver@${KUBERNETES}`);
    const own = `${sources}-${process.pid}`;
    cpSync((JSON.parse(found) as { readonly Dir: string }).Dir, own, { recursive: true });
    // Go keeps its copies read-only.
    run("chmod", "-R", "u+w", own);
    renameSync(own, sources);
  }
  copyFileSync(join(HERE, "kubernetes/testserver.go"), join(sources, "pkg/storage/etcd3/testserver/test_server.go"));
  run("go", "test", "-C", sources, "-c", "-vet=off", "-o", binary, "./pkg/storage/etcd3");
  return binary;
}

/** Go's tests print how long each took, and much else. */
function resultsOf(output: string): string {
  const results = [...output.matchAll(/^ *--- (PASS|FAIL|SKIP): (\S+)/gm)].map(
    ([, result, name]) => `${name} ${result}`,
  );
  return `${results.sort().join("\n")}\n`;
}

export const PROGRAMS: readonly Program[] = [
  {
    name: "go-clientv3",
    tool: "go",
    inCi: true,
    prepare: () => [buildGo(".")],
    asUser: {
      "users: false": "users: true",
      "password: FailedPrecondition: etcdserver: authentication is not enabled":
        "password: InvalidArgument: etcdserver: authentication failed, invalid user ID or password",
    },
  },
  {
    name: "npm-etcd3",
    tool: "node",
    inCi: true,
    prepare: () => [process.execPath, join(HERE, "npm/program.ts")],
    // This package asks for a snapshot without its token.
    asUser: { "snapshot: pages and a checksum: true": "snapshot: pages and a checksum: false" },
  },
  {
    name: "python-etcd3",
    tool: "python3",
    inCi: true,
    prepare: python("with_etcd3.py", "requirements.txt"),
    // This one asks for the hash without its token.
    asUser: { "hash: no error": "hash: _InactiveRpcError" },
  },
  { name: "python-etcd3gw", tool: "python3", inCi: true, prepare: python("with_etcd3gw.py", "requirements.txt") },
  { name: "patroni", tool: "python3", inCi: false, prepare: python("with_patroni.py", "requirements-patroni.txt") },
  {
    name: "kubernetes",
    tool: "go",
    inCi: false,
    members: 0,
    runMs: 3_600_000,
    show: resultsOf,
    prepare: () => [buildKubernetes(), "-test.v", "-test.timeout=59m"],
  },
  { name: "kubernetes-crowd", tool: "go", inCi: false, members: 3, prepare: () => [buildGo("crowd")] },
  {
    name: "jetcd",
    tool: "mvn",
    inCi: false,
    prepare() {
      const jars = join(CACHE, "java");
      const pom = join(HERE, "java/pom.xml");
      if (!existsSync(jars))
        fetch("mvn", "-q", "-B", "-f", pom, "dependency:copy-dependencies", `-DoutputDirectory=${jars}`);
      return ["java", "-cp", join(jars, "*"), join(HERE, "java/Program.java")];
    },
  },
];

export function hasTool({ tool }: Pick<Program, "tool">): boolean {
  return spawnSync("/bin/sh", ["-c", `command -v ${tool}`], { stdio: "ignore" }).status === 0;
}

export function expectedFile({ name }: Program): string {
  return join(HERE, "expected", `${name}.txt`);
}

/**
 * Returns the program's output on a fresh member of that binary. It must exit successfully. With `asRoot`,
 * authentication is enabled and the program runs as `root`.
 */
export async function transcript(program: Program, binary: string, asRoot = false): Promise<string> {
  const [command = "", ...args] = program.prepare();
  await using cluster = await EtcdCluster.start(binary, program.members);
  if (asRoot) await enableAuth(cluster);
  const child = spawn(command, args, {
    env: {
      ...process.env,
      ETCD_ENDPOINTS: cluster.endpoints.join(),
      SERVER_BINARY: binary,
      ...(asRoot ? { ETCD_USER: "root" } : {}),
    },
    stdio: ["ignore", "pipe", "pipe"],
    timeout: program.runMs ?? RUN_MS,
    killSignal: "SIGKILL",
  });
  let [output, errors] = ["", ""];
  child.stdout.on("data", (text) => (output += text));
  child.stderr.on("data", (text) => (errors += text));
  const ended = await new Promise<number | string>((resolve, reject) => {
    child.once("error", reject);
    child.once("close", (code, signal) => resolve(code ?? signal ?? "?"));
  });
  if (program.show !== undefined) {
    writeFileSync(join(CACHE, `${program.name}.log`), output + errors);
    return program.show(output);
  }
  return ended === 0 ? output : `${output}ENDED WITH ${ended}\n${errors}`;
}

/** Enables authentication with one user, `root`, whose password is its name. */
export async function enableAuth(cluster: EtcdCluster): Promise<void> {
  const users = new EtcdUsers(`http://${cluster.endpoints[0]}`);
  await users.add("root", "root");
  await users.enable("root");
}

/** Gives what it printed. */
function run(command: string, ...args: readonly string[]): string {
  const { status, stdout, stderr, error } = spawnSync(command, args, { encoding: "utf8", env: installerEnv() });
  if (status !== 0) throw new Error(`${command} ${args.join(" ")}: ${error?.message ?? stderr}`);
  return stdout;
}

function fetch(command: string, ...args: readonly string[]): string {
  try {
    return run(command, ...args);
  } catch (error) {
    if (process.env.QUORATE_REQUIRE_INSTALLS === "1") throw error;
    throw new Unreachable((error as Error).message);
  }
}
