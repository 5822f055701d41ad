/**
 * The data directory lock: only one member at a time may use a directory.
 *
 * @module-tag slow
 */
import { fork, spawnSync } from "node:child_process";
import {
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  renameSync,
  rmSync,
  statfsSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { join, relative } from "node:path";
import { setImmediate } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { Worker } from "node:worker_threads";
import { expect, onTestFinished, test } from "vitest";
import { compare, Node, op, restoreSnapshot, saveSnapshot } from "../../src/index.ts";
import { silent } from "../../src/platform/log.ts";
import { nodeChecksum } from "../../src/platform/node/checksum.ts";
import { NodeDisk } from "../../src/platform/node/disk.ts";
import { openDataDir } from "../../src/storage/data-dir.ts";
import { temporaryDir } from "../support/cli.ts";
import type { OpenerCommand } from "../support/opener.ts";

const OPENER = fileURLToPath(new URL("../support/opener.ts", import.meta.url));

type Opener = (order: OpenerCommand) => Promise<readonly string[]>;

/** A child process that executes commands. */
function process_(): Opener {
  const child = fork(OPENER, { execArgv: [] }).setMaxListeners(0);
  onTestFinished(() => void child.kill("SIGKILL"));
  return (order) =>
    new Promise((resolve, reject) => {
      child.once("message", (codes) => resolve(codes as string[]));
      child.once("exit", () => reject(new Error("the process ended")));
      child.send(order);
    });
}

/** A thread of this process. */
function thread(): { readonly ask: Opener; readonly end: () => Promise<unknown> } {
  const worker = new Worker(OPENER, { execArgv: [] }).setMaxListeners(0);
  const end = (): Promise<unknown> => worker.terminate();
  onTestFinished(async () => void (await end()));
  const ask: Opener = (order) =>
    new Promise((resolve, reject) => {
      worker.once("message", resolve);
      worker.once("error", reject);
      worker.postMessage(order);
    });
  return { ask, end };
}

const code = (opening: Promise<Node>): Promise<string> =>
  opening.then(
    (node) => node.close().then(() => "done"),
    (error) => error.code,
  );

test("a second open in the same process is rejected, and the first keeps its lock", async () => {
  const root = temporaryDir();
  const dir = join(root, "data");
  symlinkSync(dir, join(root, "link"));
  const node = await Node.open({ dir });
  const other = process_();
  const inThread = thread();
  const ways: Readonly<Record<string, () => Promise<string>>> = {
    "once more": () => code(Node.open({ dir })),
    "by another name": () => code(Node.open({ dir: join(root, "link") })),
    "by a relative name": () => code(Node.open({ dir: relative(process.cwd(), dir) })),
    "to copy it": async () => {
      cpSync(dir, join(root, "copy"), { recursive: true });
      return "DATA_DIR_IN_USE";
    },
    "in a thread": async () => (await inThread.ask({ open: dir }))[0]!,
    "in a thread, by another name": async () => (await inThread.ask({ open: join(root, "link") }))[0]!,
  };
  const rejected = ["DATA_DIR_IN_USE", "DATA_DIR_IN_USE"];
  for (const [way, again] of Object.entries(ways)) {
    expect([await again(), (await other({ open: dir }))[0]], way).toEqual(rejected);
  }
  await node.client().put("a", "1");
  await node.close();

  // The same in reverse. A terminated thread releases its lock.
  expect(await inThread.ask({ open: dir })).toEqual(["done"]);
  expect([await code(Node.open({ dir })), (await other({ open: dir }))[0]]).toEqual(rejected);
  await inThread.end();
  const last = await Node.open({ dir });
  expect((await last.client().get("a")).kvs.length).toBe(1);
  await last.close();
});

test("one of several concurrent starts and restores gets the directory, and the others fail with DATA_DIR_IN_USE", async () => {
  const root = temporaryDir();
  const file = join(root, "snapshot");
  const source = await Node.open();
  await saveSnapshot(source.client(), file);
  await source.close();
  const [one, two, three] = [process_(), process_(), thread().ask];
  const own = thread().ask;
  for (let round = 0; round < 6; round++) {
    const dir = join(root, `${round}`);
    const order = round % 2 === 0 ? { open: dir, times: 2 } : { restore: dir, file, times: 2 };
    const codes = (await Promise.all([one, two, three, own].map((ask) => ask(order)))).flat().sort();
    // A restore that begins when the first one is over finds a member.
    const rejected = codes.filter(
      (each) => each === "DATA_DIR_IN_USE" || (round % 2 === 1 && each.endsWith("NOT_EMPTY")),
    );
    expect([codes.at(-1), rejected.length], `round ${round}: ${codes.join()}`).toEqual(["done", 7]);
    await Promise.all([one, two, three, own].map((ask) => ask({ close: true })));
    expect(await code(Node.open({ dir }))).toBe("done");
  }
});

/** Enough puts to fill more than one WAL segment. */
const MANY = 45;

test("a member whose directory is deleted stops, and does not write into a new directory at that path", async () => {
  const dir = join(temporaryDir(), "data");
  const [first, second] = [process_(), process_()];
  expect(await first({ open: dir })).toEqual(["done"]);
  rmSync(dir, { recursive: true });
  expect(await second({ open: dir })).toEqual(["done"]);
  expect(await second({ put: 1 })).toEqual(["done"]);
  // It may have stopped already.
  expect((await first({ put: MANY }))[0]).toMatch(/^(DISK_FAILED|STOPPED)$/);
  expect(await first({ close: true })).toEqual(["done"]);
  expect(await second({ close: true })).toEqual(["done"]);
  const node = await Node.open({ dir });
  expect((await node.client().get("large/", { prefix: true, countOnly: true })).count).toBe(1);
  await node.close();
});

test("acknowledged writes follow a moved directory, and nothing is written at the old path", async () => {
  const root = temporaryDir();
  const [dir, moved] = [join(root, "data"), join(root, "moved")];
  const member = process_();
  expect(await member({ open: dir })).toEqual(["done"]);
  expect(await member({ put: 3 })).toEqual(["done"]);
  renameSync(dir, moved);
  await member({ put: MANY });
  await member({ close: true });
  expect(readdirSync(root)).toEqual(["moved"]);
  const node = await Node.open({ dir: moved });
  expect((await node.client().get("large/", { prefix: true, countOnly: true })).count).toBeGreaterThanOrEqual(3);
  await node.close();
});

test("unlocking a moved directory does not release the lock of a new one at the old path", async () => {
  const root = temporaryDir();
  const dir = join(root, "data");
  const lock = await new NodeDisk(dir).lock();
  renameSync(dir, join(root, "moved"));
  const [next, other] = [process_(), process_()];
  expect(await next({ open: dir })).toEqual(["done"]);
  await lock.close();
  // The OS releases a lock when its process closes any descriptor of the file.
  expect(await next({ copy: dir, to: join(root, "copy") })).toEqual(["done"]);
  expect(await other({ open: dir })).toEqual(["DATA_DIR_IN_USE"]);
});

test("a relative directory is unaffected by a change of the working directory", async () => {
  const root = temporaryDir();
  const elsewhere = join(root, "elsewhere");
  mkdirSync(elsewhere);
  const member = process_();
  for (const order of [{ cwd: root }, { open: "data" }, { cwd: elsewhere }, { put: MANY }, { close: true }]) {
    expect(await member(order), JSON.stringify(order)).toEqual(["done"]);
  }
  expect(readdirSync(elsewhere)).toEqual([]);
  const node = await Node.open({ dir: join(root, "data") });
  expect((await node.client().get("large/", { prefix: true, countOnly: true })).count).toBe(MANY);
  await node.close();
});

test("a snapshot is restored to a new volume, which has a lost+found", async () => {
  const root = temporaryDir();
  const [dir, file] = [join(root, "volume"), join(root, "snapshot")];
  const source = await Node.open();
  await source.client().put("a", "1");
  await saveSnapshot(source.client(), file);
  await source.close();
  mkdirSync(join(dir, "lost+found"), { recursive: true });
  await restoreSnapshot({ dir, file });
  const node = await Node.open({ dir });
  expect((await node.client().get("a")).kvs.length).toBe(1);
  await node.close();
});

test("a directory that is moved while a database is created leaves nothing at the old path", async () => {
  const root = temporaryDir();
  const dir = join(root, "data");
  const disk = new NodeDisk(dir);
  const lock = await disk.lock();
  const opening = disk.openDatabase("wal/1", { create: true }).then(
    (database) => database.close(),
    (error) => error.code,
  );
  // Poll without yielding, so that the move comes before the continuation of the `mkdir`.
  const isBegun = (): boolean => ["wal/1.new", "wal/1"].some((path) => existsSync(join(dir, path)));
  while (!Array.from({ length: 500 }).some(isBegun)) await setImmediate();
  renameSync(dir, join(root, "moved"));
  await opening;
  await lock.close();
  expect(readdirSync(root)).toEqual(["moved"]);
});

test("starts leave no more and more files in the WAL, and lose no large value", async () => {
  const dir = temporaryDir();
  const largeValue = (start: number): string => `${start}`.repeat(2_000);
  for (let start = 0; start < 30; start++) {
    await using node = await Node.open({ dir });
    await node.client().put(`${start}`.padStart(2, "0"), largeValue(start));
  }
  expect(readdirSync(join(dir, "wal"), { recursive: true }).length).toBeLessThan(22);
  await using node = await Node.open({ dir });
  const { kvs } = await node.client().get("", { prefix: true });
  expect(kvs.map((kv) => kv.text())).toEqual(Array.from({ length: 30 }, (_, start) => largeValue(start)));
});

test("the only member of a cluster does not read the log of all earlier runs at a start", async () => {
  const dir = temporaryDir();
  const entriesAfterRun = async (): Promise<number> => {
    {
      await using node = await Node.open({ dir });
      await node.client().put("key", "value");
    }
    const { recovered, close } = await openDataDir(new NodeDisk(dir), { checksum: nodeChecksum });
    await close();
    return recovered.entries.length;
  };
  await entriesAfterRun();
  const second = await entriesAfterRun();
  expect([await entriesAfterRun(), await entriesAfterRun()]).toEqual([second, second]);
});

test("a start does not merge the WAL's files on a disk that has no room for a copy", async ({ skip }) => {
  const disk = temporaryDir();
  if (spawnSync("mount", ["-t", "tmpfs", "-o", "size=32m", "quorate-test", disk]).status !== 0) skip("needs to mount");
  onTestFinished(() => void spawnSync("umount", [disk]));
  /** The write's condition fails, so only the WAL grows. */
  const startAndWrite = async (bytes: number): Promise<void> => {
    await using node = await Node.open({ dir: join(disk, "data"), log: silent });
    await node
      .client()
      .txn()
      .if(compare.version("key", ">", 0))
      .then(op.put("key", new Uint8Array(bytes)))
      .commit();
  };
  // The last start turns LevelDB's log into a table, which needs room in any case.
  for (const bytes of [800_000, 800_000, 800_000, 800_000, 1]) await startAndWrite(bytes);
  const { bavail, bsize } = statfsSync(disk);
  writeFileSync(join(disk, "other"), new Uint8Array(bavail * bsize - 2_000_000));
  for (let start = 0; start < 20; start++) await expect(startAndWrite(1)).resolves.toBeUndefined();
});
