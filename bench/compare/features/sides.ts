/** The clients of the table of features. Each is a process that reaches one cluster through one interface. */
import type { ChildProcess } from "node:child_process";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import type { Scratch } from "../../support/scratch.ts";
import { type Contender, cleanEnvironment, type Member } from "../cluster.ts";
import type { Target } from "./calls/main.ts";
import type { Store } from "./store.ts";

const CLIENT = fileURLToPath(new URL("./calls/main.ts", import.meta.url));

/** The columns, each with the side that it is compared with. */
export const INTERFACES = {
  embedded: "clientv3",
  thread: "clientv3",
  websocket: "clientv3",
  grpc: "clientv3",
  gateway: "etcd-gateway",
  "on-etcd": "clientv3",
  cli: "etcdctl",
} as const;
export type Interface = keyof typeof INTERFACES;
export type SideName = Interface | (typeof INTERFACES)[Interface];

export class Side {
  readonly name: SideName;
  readonly store: Store;
  /** The member that it calls. */
  readonly member: Member;
  readonly child: ChildProcess;
  readonly #lines: AsyncIterator<string>;

  constructor(name: SideName, store: Store, member: Member, child: ChildProcess) {
    this.name = name;
    this.store = store;
    this.member = member;
    this.child = child;
    this.#lines = createInterface({ input: child.stdout! })[Symbol.asyncIterator]();
  }

  get isCommand(): boolean {
    return this.name === "cli" || this.name === "etcdctl";
  }

  /** See ./calls/main.ts. */
  async ask(line: string): Promise<number> {
    this.child.stdin!.write(`${line}\n`);
    const { done, value } = await this.#lines.next();
    const response = done ? "the client has exited" : (JSON.parse(value) as number | string);
    if (typeof response === "string") throw new Error(`${this.name}: ${response}`);
    return response;
  }
}

export interface Contestant {
  readonly contender: Contender;
  readonly store: Store;
}

/** The sides `embedded` and `thread` each take the place of one member's process. */
export async function startSide(scratch: Scratch, name: SideName, ours: Contestant, etcd: Contestant): Promise<Side> {
  const { contender, store } = name.includes("etcd") || name === "clientv3" ? etcd : ours;
  const member = store.cluster.members[["embedded", "thread"].indexOf(name) + 1]!;
  const { endpoint } = member;
  const library = { kind: "library", library: ours.contender.library!, endpoint, protocol: store.protocol } as const;
  const start = ([command, ...args]: readonly string[]): Side => {
    // Go's client would log each snapshot.
    const env = { ...cleanEnvironment(), ...(command === process.execPath ? {} : { ETCD_CLIENT_DEBUG: "error" }) };
    const child = scratch.run(command!, args, { stdio: ["pipe", "pipe", "inherit"], env });
    return new Side(name, store, member, child);
  };
  const inNode = (target: Target): Side => start([process.execPath, CLIENT, JSON.stringify(target)]);
  switch (name) {
    case "clientv3":
    case "grpc":
      return start([...etcd.contender.loader, "--load", "calls", "--connections", "1", "--endpoints", endpoint]);
    case "gateway":
    case "etcd-gateway":
      return inNode({ kind: "gateway", endpoint });
    case "cli":
    case "etcdctl": {
      const flags = ["--endpoints", endpoint, "--dial-timeout", "20s", "--command-timeout", "60s"];
      return inNode({ kind: "command", command: [...contender.command!, ...flags], file: join(scratch.dir, name) });
    }
    case "websocket":
    case "on-etcd":
      return inNode(library);
    case "embedded":
    case "thread": {
      await member.stop();
      const side = inNode({ ...library, node: { ...store.cluster.nodeOptions!(member), thread: name === "thread" } });
      await side.ask("");
      return side;
    }
  }
}
