/** The stores on which the web UI must work alike. */
import { spawnSync } from "node:child_process";
import { beforeEach, describe, expect, onTestFinished } from "vitest";
import { type Client, op } from "../../src/index.ts";
import { BROWSER } from "./browser.ts";
import { start, temporaryDir } from "./cli.ts";
import { EtcdCluster } from "./etcd-cluster.ts";
import { EtcdUsers } from "./etcd-users.ts";
import { openClient, openNode } from "./node.ts";
import { realEtcd } from "./real-etcd.ts";
import { PASSWORD } from "./users.ts";
import { uiOf } from "./web-ui.ts";

export interface Store {
  readonly ui: string;
  readonly client: Client;
  /** The process of a real etcd. */
  readonly pid?: number | undefined;
  /** The web UI asks for a login. This user may use only `list/` and `queues/`. */
  readonly user?: string | undefined;
}

async function member(): Promise<Store> {
  const node = await openNode();
  return { ui: uiOf(node), client: node.client() };
}

/** The web UI of a standby, which forwards each write. */
async function replicas(): Promise<Store> {
  const settings = { listenPeerUrl: "ws://127.0.0.1:0", backup: { url: `file:${temporaryDir()}` } };
  const first = await openNode({ ...settings, name: "a", autopilot: true });
  await first.ready();
  const second = await openNode({ ...settings, name: "b", autopilot: { discovery: first.peerUrl } });
  await second.ready();
  await expect.poll(() => second.status.role).toBe("standby");
  return { ui: uiOf(second), client: first.client() };
}

async function etcd(user?: string): Promise<Store> {
  const cluster = await EtcdCluster.start(realEtcd()!, 1);
  onTestFinished(() => cluster[Symbol.asyncDispose]());
  const endpoints = cluster.endpoints.join();
  if (user !== undefined) {
    const users = new EtcdUsers(`http://${endpoints}`);
    for (const name of ["root", user]) await users.add(name, PASSWORD);
    for (const folder of ["list", "queues"]) await users.grant(user, `${folder}/`, `${folder}0`);
    await users.enable(PASSWORD);
  }
  const ui = start(["ui", "--endpoints", endpoints, "--port", "0"]);
  await ui.until(({ stdout }) => stdout.includes("\n"));
  const login = user === undefined ? {} : { username: "root", password: PASSWORD };
  return { ui: ui.stdout.trim(), client: await openClient({ endpoints, ...login }), pid: cluster.pids[0], user };
}

/** An etcd before 3.5.13 cannot say where its past changes end. */
export function lacksPastChanges({ pid }: Store): boolean {
  if (pid === undefined) return false;
  return /etcd Version: 3\.5\.(\d|1[0-2])\b/.test(spawnSync(realEtcd()!, ["--version"], { encoding: "utf8" }).stdout);
}

/**
 * Once the page has sent a message that contains `holdAfter`, it receives nothing until `release()`. `cut()` closes the
 * connection instead.
 */
export const SLOW_LINK = `WebSocket = class extends WebSocket {
  constructor(url) {
    super(url);
    this.addEventListener("message", (event) => {
      if (this.held === undefined) return;
      event.stopImmediatePropagation();
      this.held.push(event.data);
    });
  }
  send(data) {
    super.send(data);
    if (window.holdAfter === undefined || !new TextDecoder().decode(data).includes(holdAfter)) return;
    holdAfter = undefined;
    this.held = [];
    window.cut = () => this.close();
    window.release = () => {
      const { held } = this;
      this.held = undefined;
      for (const data of held) this.dispatchEvent(new MessageEvent("message", { data }));
    };
  }
};`;

const STORES = [
  { name: "a member", begin: member, tags: [] },
  { name: "replicas with the autopilot", begin: replicas, tags: ["nightly"] },
  { name: "a real etcd", begin: () => etcd(), tags: ["nightly"] },
];
const WITH_LOGIN = { name: "a real etcd with a login", begin: () => etcd("amy"), tags: ["nightly"] };

/** Defines the same tests for each store. `begin` starts one. With `logsIn`, the tests can handle a store's `user`. */
export function describeEachStore(define: (begin: () => Promise<Store>) => void, { logsIn = false } = {}): void {
  for (const { name, begin, tags } of logsIn ? [...STORES, WITH_LOGIN] : STORES) {
    describe.skipIf(BROWSER === undefined)(`in Chromium (skipped if not installed), on ${name}`, { tags }, () => {
      beforeEach(({ skip }) => skip(name.includes("etcd") && realEtcd() === undefined, "needs etcd from 3.5 on"));
      define(begin);
    });
  }
}

/** Puts "old" into `count` keys from `<prefix>1000` on, a hundred in each revision. */
export async function fill({ client }: Store, prefix: string, count: number): Promise<void> {
  for (let first = 0; first < count; first += 100) {
    const puts = Array.from({ length: Math.min(100, count - first) }, (_, i) =>
      op.put(`${prefix}${1_000 + first + i}`, "old"),
    );
    await client
      .txn()
      .then(...puts)
      .commit();
  }
}
