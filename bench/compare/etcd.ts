/**
 * etcd as a contender: `ETCD_BIN` or the one in PATH, with default settings except the quota. Its load generator is
 * built with Go.
 */
import { execFileSync } from "node:child_process";
import { existsSync, readFileSync, rmSync } from "node:fs";
import { delimiter, dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { freeBlock } from "../../src/platform/node/ports.ts";
import type { Scratch } from "../support/scratch.ts";
import {
  accepted,
  type Cluster,
  type Contender,
  isHealthy,
  logFile,
  Member,
  type PeerRoute,
  post,
  startAll,
} from "./cluster.ts";

const LOADER_SOURCE = fileURLToPath(new URL("../load/etcd", import.meta.url));
/** Where Go's installer puts it. It is often not in the PATH. */
const GO_DIR = "/usr/local/go/bin";
const QUOTA_BYTES = 8 * 2 ** 30;

/** Throws an error that names what is missing. */
export function etcd(scratch: Scratch): Contender {
  const binary = process.env.ETCD_BIN ?? "etcd";
  const path = binary.includes("/") ? binary : outputOf("which", [binary]).trim();
  // Go writes its build flags into the binary. The tests build their etcd like this, and it runs at half the speed.
  if (readFileSync(path).includes('-gcflags="all=-N'))
    throw new Error(`${path} was built without optimizations, so a comparison with it would favour quorate`);
  const version = /etcd Version: (\S+)/.exec(outputOf(binary, ["--version"]))?.[1] ?? "of an unknown version";
  return {
    name: "etcd",
    note: `etcd ${version}`,
    loader: [buildLoader(scratch)],
    command: [join(dirname(path), "etcdctl")],
    unsupported: { queue: "its load generator lacks this load" },
    start: (own, name, nodes, route) => start(own, binary, name, nodes, route),
  };
}

function outputOf(binary: string, args: readonly string[]): string {
  try {
    return execFileSync(binary, args, { encoding: "utf8", stdio: ["ignore", "pipe", "ignore"] });
  } catch (error) {
    throw new Error(
      `${binary} does not run: ${(error as Error).message.split("\n")[0]} (set ETCD_BIN to use another binary)`,
    );
  }
}

/** Go caches its build, so only the first one is slow. */
function buildLoader(scratch: Scratch): string {
  const loader = join(scratch.dir, "etcd-load");
  const path = [process.env.PATH, ...(existsSync(GO_DIR) ? [GO_DIR] : [])].join(delimiter);
  try {
    execFileSync("go", ["build", "-o", loader, "."], {
      cwd: LOADER_SOURCE,
      env: { ...process.env, PATH: path },
      stdio: ["ignore", "ignore", "pipe"],
    });
  } catch (error) {
    const { stderr } = error as { stderr?: Buffer };
    throw new Error(
      `its load generator does not build with Go: ${stderr?.toString().trim() || (error as Error).message}`,
    );
  }
  return loader;
}

interface EtcdStatus {
  readonly header: { readonly member_id: string };
  readonly leader?: string;
}

async function start(
  scratch: Scratch,
  binary: string,
  name: string,
  nodes: number,
  route: PeerRoute = async (port) => port,
): Promise<Cluster> {
  const base = await freeBlock(2 * nodes + 2);
  // The last name is for a learner.
  const names = Array.from({ length: nodes + 1 }, (_, i) => `e${i + 1}`);
  const clientUrl = (i: number): string => `http://127.0.0.1:${base + 2 * i}`;
  const routes = await Promise.all(names.map((_, i) => (i < nodes ? route(base + 2 * i + 1) : base + 2 * i + 1)));
  const peerUrl = (i: number): string => `http://127.0.0.1:${routes[i]}`;
  const peers = names.map((own, i) => `${own}=${peerUrl(i)}`);
  const dirOf = (i: number): string => join(scratch.dir, name, names[i]!);
  const command = (i: number, state: "new" | "existing"): string[] => [
    ...[binary, "--name", names[i]!, "--data-dir", dirOf(i), "--quota-backend-bytes", String(QUOTA_BYTES)],
    ...["--listen-client-urls", clientUrl(i), "--advertise-client-urls", clientUrl(i)],
    ...["--listen-peer-urls", `http://127.0.0.1:${base + 2 * i + 1}`, "--initial-advertise-peer-urls", peerUrl(i)],
    ...["--initial-cluster", peers.slice(0, Math.max(nodes, i + 1)).join(","), "--initial-cluster-state", state],
  ];
  const memberAt = (i: number, state: "new" | "existing"): Member =>
    new Member(scratch, names[i]!, {
      endpoint: `127.0.0.1:${base + 2 * i}`,
      isReady: () => isHealthy(clientUrl(i)),
      logFile: logFile(scratch, `${name}-${names[i]}`),
      command: command(i, state),
    });
  const members = Array.from({ length: nodes }, (_, i) => memberAt(i, "new"));
  await startAll(members);
  // Its JSON gateway gives 64-bit numbers as text.
  const statusOf = (i: number) => post<EtcdStatus>(`${clientUrl(i)}/v3/maintenance/status`, {});
  return {
    members,
    leader: async () => {
      const statuses = await Promise.all(members.map((_, i) => statusOf(i)));
      const at = statuses.findIndex(({ header, leader }) => leader === header.member_id);
      if (at < 0) throw new Error("etcd has no leader");
      return members[at]!;
    },
    replace: async (member) => {
      const i = members.indexOf(member);
      const { header } = await statusOf(i);
      const other = clientUrl(i === 0 ? 1 : 0);
      await accepted(() => post(`${other}/v3/cluster/member/remove`, { ID: header.member_id }));
      await member.stop("SIGKILL");
      rmSync(dirOf(i), { recursive: true, force: true });
      await accepted(() => post(`${other}/v3/cluster/member/add`, { peerURLs: [peerUrl(i)] }));
      member.start(command(i, "existing"));
    },
    addLearner: async () => {
      const change = <T>(call: string, body: object) =>
        accepted(() => post<T>(`${clientUrl(0)}/v3/cluster/member/${call}`, body));
      const added = await change<{ member: { ID: string } }>("add", { peerURLs: [peerUrl(nodes)], isLearner: true });
      const member = memberAt(nodes, "existing");
      member.start();
      const remove = async (): Promise<void> => {
        await member.stop("SIGKILL");
        await change("remove", { ID: added.member.ID });
        rmSync(dirOf(nodes), { recursive: true, force: true });
      };
      return { member, [Symbol.asyncDispose]: remove };
    },
  };
}
