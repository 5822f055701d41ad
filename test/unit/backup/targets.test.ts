/** The same tests on each implementation of `BackupTarget`. */
import { randomBytes } from "node:crypto";
import { Dir, existsSync, mkdirSync, readdirSync, realpathSync, utimesSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { PassThrough } from "node:stream";
import { buffer } from "node:stream/consumers";
import { inspect } from "node:util";
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import type { BackupTarget } from "../../../src/platform/backup-target.ts";
import { openBackupUrl } from "../../../src/platform/node/backup-url.ts";
import { NodeClock } from "../../../src/platform/node/clock.ts";
import { fileTarget } from "../../../src/platform/node/targets/file.ts";
import { MemoryTarget } from "../../../src/testing/memory-target.ts";
import { CloudEmulator, EMULATOR_NAMES, lacksGoFor } from "../../support/cloud-emulator.ts";
import { exposedPaths, temporaryDir } from "../../support/directory.ts";
import { mountTables } from "../../support/mount-tables.ts";
import { S3_STORES, S3Server } from "../../support/s3-server.ts";

const { signal } = new AbortController();

async function* chunksOf(bytes: Buffer, failure?: Error): AsyncGenerator<Uint8Array> {
  for (let at = 0; at < bytes.length; at += 300_001) yield bytes.subarray(at, at + 300_001);
  if (failure !== undefined) throw failure;
}

async function read(target: BackupTarget, name: string): Promise<Buffer | undefined> {
  const chunks = await target.get(name, signal);
  return chunks && buffer(chunks);
}

function conforms(open: () => Promise<BackupTarget>, largeBytes: number): void {
  test("stores, lists and deletes objects", async () => {
    const target = await open();
    expect(await target.list("a/", signal)).toEqual([]);
    expect(await read(target, "a/1")).toBeUndefined();
    for (const length of [1, largeBytes, largeBytes + 1]) {
      const bytes = randomBytes(length);
      await target.put(`a/${length}`, chunksOf(bytes), signal);
      expect((await read(target, `a/${length}`))?.equals(bytes)).toBe(true);
    }
    await target.put("ab/1", chunksOf(randomBytes(1)), signal);
    for (let i = 0; i < 2; i++) await target.delete("a/1", signal);
    expect((await target.list("a/", signal)).toSorted()).toEqual([`a/${largeBytes}`, `a/${largeBytes + 1}`]);
  });

  test("stores nothing of an upload that fails", async () => {
    const target = await open();
    await expect(target.put("a/1", chunksOf(randomBytes(largeBytes), new Error("no more")), signal)).rejects.toThrow();
    expect(await target.list("a/", signal)).toEqual([]);
  });

  test("of concurrent creations, one wins, and all see it", async () => {
    const target = await open();
    const winners: number[] = [];
    const seen = await Promise.all(
      Array.from({ length: 8 }, async (_, i) => {
        if (await target.create("a/1", Buffer.from([i]), signal)) winners.push(i);
        return (await read(target, "a/1"))![0];
      }),
    );
    expect([...new Set(seen)]).toEqual(winners);
    expect(winners).toHaveLength(1);
    expect(await target.list("a/", signal)).toEqual(["a/1"]);
  });
}

describe("in memory", () => conforms(async () => new MemoryTarget().through(new NodeClock()), 400_000));

describe("file:", () => {
  conforms(() => openBackupUrl(`file:${temporaryDir()}/new`), 400_000);

  test("only the owner can read a backup, and what a killed process has left is removed", async () => {
    const root = temporaryDir();
    const target = await openBackupUrl(`file://${root}`);
    mkdirSync(join(root, "a"), { mode: 0o700 });
    for (const name of ["old.part", "new.part"]) writeFileSync(join(root, "a", name), "", { mode: 0o600 });
    utimesSync(join(root, "a/old.part"), 1, 1);
    for (const name of ["a/1", "b/1"]) await target.put(name, chunksOf(randomBytes(1)), signal);
    expect(["old.part", "new.part"].map((name) => existsSync(join(root, "a", name)))).toEqual([false, true]);
    expect(exposedPaths(root)).toEqual([]);
  });

  test("an upload in progress stays, although the volume's clock is hours behind", async () => {
    const dir = join(temporaryDir(), "a");
    mkdirSync(dir);
    writeFileSync(join(dir, "1.part"), "");
    const volumeTime = new Date(Date.now() - 2 * 3_600_000);
    for (const path of [join(dir, "1.part"), dir]) utimesSync(path, volumeTime, volumeTime);
    await fileTarget(dirname(dir)).put("a/2", chunksOf(randomBytes(1)), signal);
    expect(readdirSync(dir)).toEqual(["1.part", "2"]);
  });

  test.skipIf(process.platform === "win32")("each call fails while the volume is not mounted", async () => {
    const volume = realpathSync(temporaryDir());
    const tables = mountTables(`nas:/ ${volume} nfs nofail 0 0`);
    const target = fileTarget(join(volume, "app"), tables);
    const calls = [
      () => target.put("a/1", chunksOf(randomBytes(1)), signal),
      () => target.create("a/2", randomBytes(1), signal),
      () => target.get("a/3", signal),
      () => target.list("a/", signal),
      () => target.delete("a/1", signal),
    ];
    for (const call of calls) await expect(call()).rejects.toThrow("which is not mounted");
    expect(readdirSync(volume)).toEqual([]);
    tables.mount(volume);
    for (const call of calls) await call();
    tables.mount();
    for (const call of calls) await expect(call()).rejects.toThrow("which is not mounted");
  });

  test("a listing goes on if the volume reports that a file has vanished", async () => {
    const root = temporaryDir();
    mkdirSync(join(root, "a"));
    writeFileSync(join(root, "a/1"), "");
    // As Node.js does if the volume reports no types, and a file is deleted before its `lstat`.
    const read = vi
      .spyOn(Dir.prototype, "read")
      .mockRejectedValue(Object.assign(new Error("lstat"), { code: "ENOENT" }));
    onTestFinished(() => read.mockRestore());
    expect(await fileTarget(root).list("a/", signal)).toEqual(["a/1"]);
    expect(read).toHaveBeenCalled();
  });

  test("a long listing reports its progress, lets other calls run, and ends at an abort", async () => {
    const root = temporaryDir();
    mkdirSync(join(root, "a"));
    const names = Array.from({ length: 200 }, (_, at) => `a/${at}`);
    for (const name of names) writeFileSync(join(root, name), "");
    const target = fileTarget(root);
    const events: string[] = [];
    const listed = await target.list("a/", signal, () => {
      if (events.push("page") === 1) void target.delete("b/1", signal).then(() => events.push("other call"));
    });
    expect(listed.toSorted()).toEqual(names.toSorted());
    expect(events.slice(events.indexOf("other call"))).toEqual(expect.arrayContaining(["other call", "page"]));
    expect((await target.list("a/", signal)).toSorted()).toEqual(names.toSorted());

    const call = new AbortController();
    const listing = fileTarget(root).list("a/", call.signal, () => call.abort(new StoreError("CANCELLED")));
    await expect(listing).rejects.toMatchObject({ code: "CANCELLED" });
  });

  test("short calls take turns, so that a volume that hangs blocks only one thread", async () => {
    const target = await openBackupUrl(`file:${temporaryDir()}`);
    const second = new AbortController();
    const calls = [target.create("a/1", randomBytes(1), signal), target.create("a/2", randomBytes(1), second.signal)];
    await new Promise(setImmediate);
    second.abort();
    await Promise.allSettled(calls);
    expect(await target.list("a/", signal)).toEqual(["a/1"]);
  });

  test.each([
    ["UNAVAILABLE", "rejected"],
    ["CANCELLED", "fulfilled"],
  ] as const)("while a call that was given up with %s goes on, the next one is %s", async (code, status) => {
    const target = await openBackupUrl(`file:${temporaryDir()}`);
    const chunks = new PassThrough();
    const first = new AbortController();
    const slow = target.put("a/1", chunks, first.signal);
    // An upload that is aborted before it reads its source may never begin.
    await expect.poll(() => chunks.listenerCount("readable")).toBe(1);
    first.abort(new StoreError(code));
    expect(await Promise.allSettled([target.list("a/", signal)])).toMatchObject([{ status }]);
    chunks.end("1");
    await slow;
    expect(await target.list("a/", signal)).toEqual(["a/1"]);
  });
});

describe.each(S3_STORES)("s3: on %s", { tags: ["nightly"] }, (store) => {
  const dir = temporaryDir(afterAll);
  let server: S3Server;
  let prefixes = 0;
  beforeAll(async () => {
    server = await S3Server.start(dir, store);
    for (const [name, value] of Object.entries(server.env)) vi.stubEnv(name, value);
    return async () => {
      vi.unstubAllEnvs();
      await server.stop();
    };
  }, 300_000);

  // Exactly two parts, and one byte more.
  conforms(() => openBackupUrl(server.urlOf(`${++prefixes}/`)), 10 << 20);

  test("a missing bucket is not an empty one", async () => {
    const target = await openBackupUrl(`s3://other?endpoint=${server.endpoint}`);
    await expect(target.get("a/1", signal)).rejects.toThrow("NoSuchBucket");
    await expect(target.list("a/", signal)).rejects.toThrow("NoSuchBucket");
  });

  test("an error has no credentials", async () => {
    vi.stubEnv("AWS_SECRET_ACCESS_KEY", "the-wrong-secret");
    const error = await (await openBackupUrl(server.urlOf("x"))).list("a/", signal).catch((cause) => cause);
    expect(error.message).toContain("SignatureDoesNotMatch");
    expect(inspect(error, { depth: 9, showHidden: true })).not.toMatch(
      new RegExp(`the-wrong-secret|${server.env.AWS_ACCESS_KEY_ID}`),
    );
  });
});

describe.each(EMULATOR_NAMES)("on %s", { tags: ["nightly"] }, (name) => {
  describe.skipIf(lacksGoFor(name))("the target", () => {
    const dir = temporaryDir(afterAll);
    let emulator: CloudEmulator;
    let prefixes = 0;
    beforeAll(async () => {
      emulator = await CloudEmulator.start(dir, name);
      for (const [variable, value] of Object.entries(emulator.env)) vi.stubEnv(variable, value);
      return async () => {
        vi.unstubAllEnvs();
        await emulator.stop();
      };
    }, 900_000);

    // The prefix has characters that a request must escape.
    conforms(() => openBackupUrl(emulator.urlOf(`a+b c&d/${++prefixes}/`)), 10 << 20);

    test("takes a missing bucket not for an empty one", async () => {
      const target = await openBackupUrl(emulator.urlOf("x").replace("bucket", "other"));
      await expect(target.get("a/1", signal)).rejects.toThrow(/ContainerNotFound|404/);
      await expect(target.list("a/", signal)).rejects.toThrow(/ContainerNotFound|404/);
      await expect(target.create("a/1", randomBytes(1), signal)).rejects.toThrow(/ContainerNotFound|404/);
    });
  });
});

test.each([
  "",
  "backups",
  "file:",
  "file://host/x",
  "https://bucket",
  "s3://id:hunter2@bucket",
  "s3://bucket?secret=hunter2",
  "s3://bucket?endpoint=http://id:hunter2@host",
  "s3://bucket?endpoint=host",
  "gs:bucket",
  "gs://Bucket",
  "gs://id:hunter2@bucket",
  "gs://bucket?region=x",
  "gs://bucket#hunter2",
  "gs://bucket?endpoint=http://id:hunter2@host&endpoint=http://host",
  "az://container",
  "az://container?account=host.example/hunter2",
  "az://account.blob.core.windows.net/container?account=account",
  "az://container?account=account&sig=hunter2",
  "az://container?endpoint=https://host &account=account",
  "az://container?account=account&endpoint=https://host?sig=hunter2",
])("the URL %j is rejected, and not quoted", async (url) => {
  const error = await openBackupUrl(url).catch((cause) => cause);
  expect(error.code).toBe("BAD_CONFIG");
  expect(inspect(error)).not.toContain("hunter2");
});
