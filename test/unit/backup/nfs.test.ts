/** A `file:` target on an imitation of Linux's NFS client. Synchronous calls play another machine. */
import { AsyncLocalStorage, createHook } from "node:async_hooks";
import fs, { chownSync, existsSync, mkdirSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { dirname, join, resolve } from "node:path";
import { PassThrough, Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { messageOf } from "../../../src/base/errors.ts";
import { recoverAt } from "../../../src/embed/replica-commands.ts";
import type { BackupTarget } from "../../../src/platform/backup-target.ts";
import { fileTarget } from "../../../src/platform/node/targets/file.ts";
import { temporaryDir } from "../../support/directory.ts";

const { signal } = new AbortController();
const failure = (code: string): Error => Object.assign(new Error(code), { code });

/** `before` sees each lookup of a path, and may throw. */
function intercept(before: (call: string, path: string) => void): void {
  const originals = { ...fs.promises };
  for (const call of ["stat", "open", "opendir", "readdir", "rm", "link"] as const) {
    const intercepted = async (...args: unknown[]): Promise<unknown> => {
      before(call, resolve(String(args[0])));
      return Reflect.apply(originals[call], undefined, args);
    };
    Object.assign(fs.promises, { [call]: intercepted });
    onTestFinished(() => {
      Object.assign(fs.promises, { [call]: originals[call] });
      syncBuiltinESMExports();
    });
  }
  syncBuiltinESMExports();
}

/** A volume on which a missing name stays missing until its directory is opened. */
function cachingVolume(): string {
  const volume = temporaryDir();
  const misses = new Set<string>();
  const lookUp = (path: string): void => {
    if (!path.startsWith(volume)) return;
    lookUp(dirname(path));
    if (!existsSync(path)) misses.add(path);
    if (misses.has(path)) throw failure("ENOENT");
  };
  intercept((call, path) => {
    lookUp(path);
    if (call !== "stat") for (const miss of misses) if (dirname(miss) === path) misses.delete(miss);
  });
  return volume;
}

function write(root: string, name: string, content: string = name): void {
  mkdirSync(dirname(join(root, name)), { recursive: true });
  writeFileSync(join(root, name), content);
}

async function read(target: BackupTarget, name: string): Promise<string | undefined> {
  const chunks = await target.get(name, signal);
  return chunks && text(chunks);
}

describe.each([".", "apps", "apps/web", "apps/web/a"])("a cached miss in the directory %s", (existing) => {
  test.each(["get", "list", "delete"])("hides no object from %s", async (call) => {
    const volume = cachingVolume();
    mkdirSync(join(volume, existing), { recursive: true });
    const root = join(volume, "apps/web");
    const target = fileTarget(root);
    expect(await read(target, "a/1")).toBeUndefined();
    write(root, "a/1");
    if (call === "get") expect(await read(target, "a/1")).toBe("a/1");
    else if (call === "list") expect(await target.list("a/", signal)).toEqual(["a/1"]);
    else await target.delete("a/1", signal);
    expect(existsSync(join(root, "a/1"))).toBe(call !== "delete");
  });
});

test("a cached miss does not hide a directory that was listed before", async () => {
  const root = cachingVolume();
  const target = fileTarget(root);
  write(root, "a/1");
  await target.list("a/", signal);
  rmSync(join(root, "a"), { recursive: true });
  expect(await read(target, "a/1")).toBeUndefined();
  write(root, "a/2");
  expect(await target.list("a/", signal)).toEqual(["a/2"]);
});

test.skipIf(process.platform === "win32")("a cached miss does not hide the owner from recover", async () => {
  const root = cachingVolume();
  expect(await read(fileTarget(root), "generations/1")).toBeUndefined();
  write(root, "generations/1");
  if (process.geteuid!() === 0) chownSync(join(root, "generations"), 1, 1);
  const user = vi.spyOn(process, "geteuid").mockReturnValue(0);
  onTestFinished(() => user.mockRestore());
  await expect(recoverAt(`file:${root}`, {}, signal)).rejects.toThrow("belongs to the user");
});

test.each([
  ["app", "EACCES", "fulfilled"],
  ["app", "EIO", "rejected"],
  ["./", "EACCES", "rejected"],
])("with the root %s on a volume that cannot be opened (%s), a miss is %s", async (root, code, status) => {
  const volume = temporaryDir();
  intercept((_, path) => {
    if (path === volume) throw failure(code);
  });
  const target = fileTarget(join(volume, root));
  const results = await Promise.allSettled([read(target, "a/1"), target.list("a/", signal)]);
  expect(results).toMatchObject([{ status }, { status }]);
});

describe("if a link fails", () => {
  const failingLinks = (code: string): string => {
    intercept((call) => {
      if (call === "link") throw failure(code);
    });
    return temporaryDir();
  };

  test.each(["EPERM", "ENOTSUP", "ENOSYS"])(
    "with %s, nothing is created, and the error names hard links",
    async (code) => {
      const root = failingLinks(code);
      const messageFor = (name: string) => fileTarget(root).create(name, Uint8Array.of(1), signal).catch(messageOf);
      const message = await messageFor("a/1");
      expect(message).toMatch(/may lack hard links.*s3:/);
      // Only the same text is logged once.
      expect(await messageFor("a/2")).toBe(message);
      expect(readdirSync(join(root, "a"))).toEqual([]);
    },
  );

  test("with EPERM for a name that exists, as on sshfs, another call has won", async () => {
    const root = failingLinks("EPERM");
    write(root, "a/1", "first");
    const target = fileTarget(root);
    expect(await target.create("a/1", Uint8Array.of(1), signal)).toBe(false);
    expect(await read(target, "a/1")).toBe("first");
  });

  test("with another error, the caller gets that error", async () => {
    await expect(fileTarget(failingLinks("EIO")).create("a/1", Uint8Array.of(1), signal)).rejects.toThrow(/^EIO$/);
  });
});

test("at most two file calls are in flight, so a silent server leaves threads for the WAL", async () => {
  const root = temporaryDir();
  const dirs = ["a/", "b/", "c/", "d/", "e/", "f/"];
  for (const dir of dirs) write(root, `${dir}large`, "x".repeat(600_000));
  const target = fileTarget(root);
  const inFlight = new Set<number>();
  const isOwn = new AsyncLocalStorage<boolean>();
  let most = 0;
  const hook = createHook({
    init(id, type) {
      if (isOwn.getStore() && /^FSREQ|CLOSEREQ$/.test(type)) most = Math.max(most, inFlight.add(id).size);
    },
    before: (id) => inFlight.delete(id),
  }).enable();
  onTestFinished(() => {
    hook.disable();
    isOwn.disable();
  });
  const callsIn = (dir: string): Promise<unknown>[] => [
    read(target, `${dir}large`),
    read(target, `${dir}missing`),
    target.get(`${dir}large`, signal).then(async (chunks) => {
      for await (const _ of chunks!) break;
    }),
    target.put(`${dir}put`, Readable.from(["1", "2"]), signal),
    expect(target.put(`${dir}failed`, new PassThrough().destroy(), signal)).rejects.toThrow(),
    target.create(`${dir}created`, Uint8Array.of(1), signal),
    target.list(dir, signal),
    target.delete(`${dir}missing`, signal),
  ];
  await isOwn.run(true, () => Promise.all(dirs.flatMap(callsIn)));
  expect(most).toBe(2);
});

test("a poll does not wait behind the queued reads of a chain", async () => {
  const root = temporaryDir();
  const chain = Array.from({ length: 32 }, (_, at) => `backups/${at}`);
  for (const name of [...chain, "recoveries/request"]) write(root, name);
  const target = fileTarget(root);
  const objects = await Promise.all(chain.map((name) => target.get(name, signal)));
  const request = await target.get("recoveries/request", signal);
  const opened: string[] = [];
  intercept((_, path) => path.startsWith(root) && opened.push(path));
  await Promise.all([...objects, request].map((chunks) => text(chunks!)));
  expect(opened.slice(0, 3)).toContain(join(root, "recoveries/request"));
});

test("uploads that wait for their sources let other calls run", async () => {
  const target = fileTarget(temporaryDir());
  const sources = [new PassThrough(), new PassThrough(), new PassThrough()];
  const uploads = sources.map((source, at) => target.put(`a/${at}`, source, signal));
  expect(await target.list("a/", signal)).toEqual([]);
  for (const source of sources) source.end("1");
  await Promise.all(uploads);
  expect(await target.list("a/", signal)).toHaveLength(3);
});

test("an upload that is aborted before its turn leaves the file of its retry alone", async () => {
  const root = temporaryDir();
  write(root, "a/1.part");
  const aborted = new AbortController();
  const upload = fileTarget(root).put("a/1", Readable.from([Buffer.from("1")]), aborted.signal);
  aborted.abort();
  await expect(upload).rejects.toThrow();
  expect(existsSync(join(root, "a/1.part"))).toBe(true);
});
