/**
 * Two replicas of the example web service, and one `quorate server --autopilot` as the third voter. All are real processes.
 *
 * @module-tag nightly
 */
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { connect } from "../../../src/index.ts";
import { type Running, start, temporaryDir } from "../../support/cli.ts";
import { freeBlock } from "../../support/ports.ts";

const SECRET = "the cluster secret";
/** The server, the two replicas, and their successors. Each has a peer port, and a port for HTTP or for clients. */
const [SERVER, OLD, NEW] = [0, [1, 2], [3, 4]] as const;
const ALL = [SERVER, ...OLD, ...NEW];

async function deployment() {
  const root = temporaryDir();
  const base = await freeBlock(2 * ALL.length);
  const peerUrl = (i: number): string => `ws://127.0.0.1:${base + 2 * i}`;
  const port = (i: number): number => base + 2 * i + 1;
  const [discovery, backupUrl, secretFile] = [ALL.map(peerUrl).join(), `file:${root}/backups`, join(root, "secret")];
  writeFileSync(secretFile, SECRET);
  const running = new Map<number, Running>();
  let balance = 0;

  const startServer = (dir: string): Running =>
    start([
      ...["server", "--autopilot", "--discovery", discovery, "--backup-url", backupUrl, "--secret-file", secretFile],
      ...[
        "--dir",
        dir,
        "--listen-peer-urls",
        peerUrl(SERVER),
        "--listen-client-urls",
        `ws://127.0.0.1:${port(SERVER)}`,
      ],
    ]);
  const startReplica = (i: number, dir: string): Running => {
    const cluster = {
      QUORATE_LISTEN_PEER_URLS: peerUrl(i),
      QUORATE_DISCOVERY: discovery,
      QUORATE_BACKUP_URL: backupUrl,
      QUORATE_SECRET: SECRET,
    };
    const env = { ...cluster, QUORATE_DATA_DIR: dir, HOST: "127.0.0.1", PORT: String(port(i)) };
    return start([], { env, program: ["examples/web-service/server.js"] });
  };
  const replicas = (): number[] => [...running.keys()].filter((i) => i !== SERVER);
  const call = (i: number, method: string, path: string) => fetch(`http://127.0.0.1:${port(i)}${path}`, { method });

  return {
    start(i: number, disk: "same disk" | "empty disk"): void {
      const dir = join(root, String(i));
      if (disk === "empty disk") rmSync(dir, { recursive: true, force: true });
      running.set(i, i === SERVER ? startServer(dir) : startReplica(i, dir));
    },
    async stop(i: number, signal: "SIGTERM" | "SIGKILL"): Promise<void> {
      const process = running.get(i)!;
      running.delete(i);
      process.kill(signal);
      const { code, stderr } = await process.ended;
      if (signal === "SIGTERM") expect(code, stderr).toBe(0);
    },
    ready: (i: number) => expect.poll(async () => (await call(i, "GET", "/readyz")).status).toBe(200),
    /** Waits until exactly the running processes vote, and one of them may fail. */
    async healed(): Promise<void> {
      const state = async () => {
        await using client = await connect({ endpoints: `127.0.0.1:${port(SERVER)}` });
        const { members } = await client.stats();
        const voters = members.filter(({ member, error }) => !member.isLearner && error === undefined);
        return {
          voters: voters.flatMap(({ member }) => member.peerUrls).sort(),
          tolerance: members.map(({ autopilot }) => autopilot?.failureTolerance),
        };
      };
      const voters = [...running.keys()].map(peerUrl).sort();
      await expect.poll(state, { interval: 250 }).toEqual({ voters, tolerance: [1, 1, 1] });
      for (const i of replicas()) await this.ready(i);
    },
    /** Each running replica writes under a lock, and finds all earlier writes. */
    async deposit(): Promise<void> {
      for (const i of replicas()) {
        // After a crash, the others may have to elect a leader.
        await expect.poll(async () => (await call(i, "GET", "/balances/ada")).status).toBe(200);
        expect(await (await call(i, "POST", "/balances/ada")).json()).toEqual({ balance: ++balance });
      }
    },
  };
}

test("two replicas and a server as the third voter serve through a deploy, and through a crash of each", async () => {
  const app = await deployment();
  for (const i of [SERVER, ...OLD]) app.start(i, "empty disk");
  await app.healed();
  await app.deposit();

  // The first replica is replaced after its successor is ready, and the second one before.
  app.start(NEW[0], "empty disk");
  await app.ready(NEW[0]);
  await app.stop(OLD[0], "SIGTERM");
  await app.deposit();
  await app.stop(OLD[1], "SIGTERM");
  await app.deposit();
  app.start(NEW[1], "empty disk");
  await app.healed();

  await app.stop(SERVER, "SIGTERM");
  await app.deposit();
  app.start(SERVER, "same disk");
  await app.healed();

  for (const disk of ["same disk", "empty disk"] as const) {
    for (const i of [SERVER, ...NEW]) {
      await app.stop(i, "SIGKILL");
      await app.deposit();
      app.start(i, disk);
      await app.healed();
    }
  }
  await app.deposit();
}, 600_000);
