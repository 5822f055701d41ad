/** A cluster of three real processes that begins with a million keys. */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { Readable } from "node:stream";
import { EMPTY, encodeUtf8 } from "../../src/base/bytes.ts";
import { NO_LEASE, revision } from "../../src/base/ids.ts";
import { nodeWorld } from "../../src/platform/node/world.ts";
import { encodeConfState } from "../../src/raft/codec.ts";
import { initialStateOf } from "../../src/raft-host/bootstrap/initial-state.ts";
import { DEFAULT_CLUSTER_TOKEN, type StaticMember } from "../../src/raft-host/options.ts";
import { EMPTY_META, encodeMeta, encodePut, META_KEY } from "../../src/state-machine/records.ts";
import { memberRecords } from "../../src/state-machine/state-machine.ts";
import { KEY_SPACE } from "../../src/state-machine/state-store.ts";
import { createDataDir } from "../../src/storage/data-dir.ts";
import { revisionKey } from "../../src/storage/revision-list.ts";
import { type StateRecord, statePath } from "../../src/storage/state-backend.ts";
import { built } from "./build.ts";
import { endTogether } from "./etcd-cluster.ts";
import { freeBlock } from "./ports.ts";

/** As one transaction would have put them. */
const AT = revision(2);

/** A thousand folders of a thousand keys, from `sensors/000/000` on, with empty values. */
function* records(): Generator<StateRecord, void, undefined> {
  for (let i = 0; i < 1_000_000; i++) {
    const digits = String(i).padStart(6, "0");
    const key = encodeUtf8(`sensors/${digits.slice(0, 3)}/${digits.slice(3)}`);
    const kv = { key, createRevision: AT, modRevision: AT, version: 1, value: EMPTY, lease: NO_LEASE };
    yield [revisionKey(AT, i), encodePut(kv)];
  }
  yield [META_KEY, encodeMeta({ ...EMPTY_META, revision: AT })];
}

/** Makes the data directories as a restore does. Puts would take minutes on three members. */
async function createDirs(dir: string, members: readonly StaticMember[]): Promise<void> {
  const state = statePath(1);
  const first = members[0]!.name;
  const bootstrap = { kind: "static", clusterToken: DEFAULT_CLUSTER_TOKEN, members } as const;
  for (const { name } of members) {
    const world = nodeWorld({ dir: join(dir, name) });
    const { memberId, clusterId, conf, base, members: seeds } = initialStateOf(world, { name, bootstrap }, undefined);
    const lock = await world.disk.lock();
    await createDataDir(world.disk, {
      conf,
      base,
      identity: { memberId, clusterId, incarnation: 0 },
      checksum: world.checksum,
      seenMembers: conf.voters.filter((id) => id !== memberId),
      ...(name === first ? { records: Readable.from([records()]) } : {}),
      seed: [...memberRecords(seeds), [Uint8Array.of(KEY_SPACE.conf), encodeConfState(conf)]],
    });
    await lock.close();
    if (name === first) continue;
    // All members begin with the same state, so it is made once.
    rmSync(join(dir, name, state), { recursive: true });
    cpSync(join(dir, first, state), join(dir, name, state), { recursive: true });
  }
}

export interface FilledMember {
  readonly name: string;
  readonly clientUrl: string;
  readonly process: ChildProcess;
}

export class FilledCluster implements AsyncDisposable {
  readonly #dir: string = mkdtempSync(join(tmpdir(), "quorate-filled-"));
  members: readonly FilledMember[] = [];

  static async start(): Promise<FilledCluster> {
    const cluster = new FilledCluster();
    try {
      await cluster.#start();
      return cluster;
    } catch (error) {
      await cluster[Symbol.asyncDispose]();
      throw error;
    }
  }

  async #start(): Promise<void> {
    const port = await freeBlock(6);
    const url = (n: number) => `ws://127.0.0.1:${port + n}`;
    const peers = [0, 1, 2].map((i) => ({ name: `n${i + 1}`, clientUrl: url(2 * i), peerUrl: url(2 * i + 1) }));
    await createDirs(this.#dir, peers);
    const initial = peers.map(({ name, peerUrl }) => `${name}=${peerUrl}`).join();
    const main = join(built(), "cli/main.js");
    this.members = peers.map(({ name, clientUrl, peerUrl }) => {
      const args = [
        "server",
        "--json",
        "--log-level",
        "error",
        "--name",
        name,
        "--dir",
        join(this.#dir, name),
        "--initial-cluster",
        initial,
      ];
      const urls = ["--listen-client-urls", clientUrl, "--listen-peer-urls", peerUrl];
      const member = spawn(process.execPath, [main, ...args, ...urls], { stdio: ["ignore", "pipe", "inherit"] });
      endTogether(member);
      return { name, clientUrl, process: member };
    });
    await Promise.all(
      this.members.map(async ({ name, process }) => {
        for await (const line of createInterface({ input: process.stdout! })) {
          if ((JSON.parse(line) as { readonly event: string }).event === "ready") return;
        }
        throw new Error(`${name} ended before it was ready`);
      }),
    );
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const { process } of this.members) {
      if (process.exitCode !== null || process.signalCode !== null) continue;
      const ended = once(process, "exit");
      process.kill("SIGKILL");
      await ended;
    }
    rmSync(this.#dir, { recursive: true, force: true });
  }
}
