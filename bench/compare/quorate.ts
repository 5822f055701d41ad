/** quorate as a contender: the build, started as `quorate cluster` does, with default settings except the quota. */
import { execFileSync } from "node:child_process";
import { existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { makeCertificates } from "../../src/cli/cluster/certificates.ts";
import { engineOptions, memberEnvironment } from "../../src/cli/cluster/launcher.ts";
import type { ClientTls } from "../../src/embed/tls.ts";
import type * as Quorate from "../../src/index.ts";
import { freeBlock } from "../../src/platform/node/ports.ts";
import { clientTls, memberTls } from "../../test/support/certificate-paths.ts";
import type { Scratch } from "../support/scratch.ts";
import {
  accepted,
  type Cluster,
  type Contender,
  cleanEnvironment,
  isHealthy,
  logFile,
  Member,
  type PeerRoute,
  startAll,
} from "./cluster.ts";

const ROOT = fileURLToPath(new URL("../..", import.meta.url));
const mainOf = (root: string): string => join(root, "dist/cli/main.js");
const libraryOf = (root: string): string => pathToFileURL(join(root, "dist/index.mjs")).href;

export const QUORATE: Contender = contenderAt("quorate", ROOT);

/** The same with mutual TLS on every port. */
export function encrypted(scratch: Scratch): Contender {
  const certs = join(scratch.dir, "certs");
  return {
    ...QUORATE,
    name: "quorate-tls",
    loader: [...QUORATE.loader, "--certs", certs],
    start: async (scratch, name, nodes, route) => {
      await makeCertificates(certs, [["localhost"]], 1);
      return await start(scratch, name, nodes, { certs, route });
    },
  };
}

/** Another checkout's build, with its own client. Throws if it was not built. */
export function baseline(root: string): Contender {
  const main = mainOf(resolve(root));
  if (!existsSync(main)) throw new Error(`no build at ${main}: run "npm ci" there`);
  return contenderAt("baseline", resolve(root));
}

/** A checkout's load generator. Older checkouts have it at another path. */
function loaderOf(root: string): string {
  const older = join(root, "bench/quorate-load.ts");
  return existsSync(older) ? older : join(root, "bench/load/quorate.ts");
}

/** Older checkouts have another name for it. */
function quotaFlagOf(root: string): string {
  const help = execFileSync(process.execPath, [mainOf(root), "server", "--help"], { encoding: "utf8" });
  return help.includes("--quota-backend-bytes") ? "--quota-backend-bytes" : "--quota-bytes";
}

function contenderAt(name: string, root: string): Contender {
  return {
    name,
    loader: [process.execPath, loaderOf(root)],
    command: [process.execPath, mainOf(root)],
    library: libraryOf(root),
    unsupported: readFileSync(loaderOf(root), "utf8").includes("withLock")
      ? {}
      : { lock: "its load generator is older" },
    start: (scratch, name, nodes, route) => start(scratch, name, nodes, { root, route }),
  };
}

interface StartOptions {
  /** The checkout whose build runs. Default: this one. */
  readonly root?: string;
  /** The directory that `quorate certs init` wrote. Enables TLS. */
  readonly certs?: string | undefined;
  readonly route?: PeerRoute | undefined;
}

async function start(
  scratch: Scratch,
  name: string,
  nodes: number,
  { root = ROOT, certs, route }: StartOptions = {},
): Promise<Cluster> {
  const main = mainOf(root);
  // An older build may have another version of the protocol.
  const { connect } = (await import(libraryOf(root))) as typeof Quorate;
  // A load of a few seconds writes more data than applications keep.
  const server = [process.execPath, ...engineOptions(nodes), main, "server", quotaFlagOf(root), "-1"];
  const base = await freeBlock(2 * nodes + 2);
  const dir = join(scratch.dir, name);
  const config = join(scratch.dir, `${name}.json`);
  const scheme = certs === undefined ? "ws" : "wss";
  const tls = certs === undefined ? undefined : clientTls(certs);
  const ports = Array.from({ length: nodes }, (_, i) => base + 2 * i);
  const description = {
    dir,
    ...(certs === undefined ? {} : { tls: memberTls(certs) }),
    members: ports.map((port, i) => ({
      name: `n${i + 1}`,
      clientUrl: `${scheme}://127.0.0.1:${port}`,
      peerUrl: `${scheme}://127.0.0.1:${port + 1}`,
    })),
  };
  writeFileSync(config, JSON.stringify(description));
  if (route !== undefined) {
    const reroute = async (port: number) => `${scheme}://127.0.0.1:${port}=${scheme}://127.0.0.1:${await route(port)}`;
    server.push("--reroute", (await Promise.all(ports.map((port) => reroute(port + 1)))).join(","));
  }
  const members = ports.map((port, i) => {
    const own = `n${i + 1}`;
    return new Member(scratch, own, {
      endpoint: `127.0.0.1:${port}`,
      isReady: () =>
        tls === undefined ? isHealthy(`http://127.0.0.1:${port}`) : answers(connect, `127.0.0.1:${port}`, tls),
      logFile: logFile(scratch, `${name}-${own}`),
      env: memberEnvironment(cleanEnvironment()),
      command: [...server, "--name", own, "--config", config],
    });
  });
  await startAll(members);
  const statuses = async () => {
    await using client = await connect({ endpoints: members.map(({ endpoint }) => endpoint), tls });
    return await Promise.all(members.map(async (member) => ({ member, status: await client.status(member.endpoint) })));
  };
  const joining = (own: string, port: number, endpoints: readonly string[]): string[] => [
    ...server,
    ...["--name", own, "--dir", join(dir, own), "--join", endpoints.join(",")],
    ...["--listen-client-urls", `ws://127.0.0.1:${port}`, "--listen-peer-urls", `ws://127.0.0.1:${port + 1}`],
  ];
  return {
    members,
    leader: async () => {
      const all = await statuses();
      const leading = all.find(({ status }) => status.leader === status.header.memberId);
      if (leading === undefined) throw new Error("quorate has no leader");
      return leading.member;
    },
    nodeOptions: ({ name }) => ({ name, dir: join(dir, name), peers: description.members, quotaBackendBytes: -1 }),
    replace: async (member) => {
      const others = members.filter((each) => each !== member).map(({ endpoint }) => endpoint);
      const port = Number(member.endpoint.split(":")[1]);
      const { status } = (await statuses()).find((each) => each.member === member)!;
      await using client = await connect({ endpoints: others });
      await accepted(() => client.members.remove(status.header.memberId));
      await member.stop("SIGKILL");
      rmSync(join(dir, member.name), { recursive: true, force: true });
      await accepted(() => client.members.add([`ws://127.0.0.1:${port + 1}`]));
      member.start(joining(member.name, port, others));
    },
    addLearner: async () => {
      const port = base + 2 * nodes;
      const endpoints = members.map(({ endpoint }) => endpoint);
      const client = await connect({ endpoints });
      const added = await accepted(() => client.members.add([`ws://127.0.0.1:${port + 1}`], { isLearner: true }));
      const member = new Member(scratch, "learner", {
        endpoint: `127.0.0.1:${port}`,
        isReady: async () => false,
        logFile: logFile(scratch, `${name}-learner`),
        env: memberEnvironment(cleanEnvironment()),
        command: joining("learner", port, endpoints),
      });
      member.start();
      const remove = async (): Promise<void> => {
        await member.stop("SIGKILL");
        await accepted(() => client.members.remove(added.member.id)).finally(() => client.close());
        rmSync(join(dir, member.name), { recursive: true, force: true });
      };
      return { member, [Symbol.asyncDispose]: remove };
    },
  };
}

async function answers(connect: typeof Quorate.connect, endpoint: string, tls: ClientTls): Promise<boolean> {
  await using client = await connect({ endpoints: [endpoint], tls });
  return await client.get("ready", { timeoutMs: 2_000 }).then(
    () => true,
    () => false,
  );
}
