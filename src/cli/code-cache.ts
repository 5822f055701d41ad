/**
 * Loads CommonJS files, and keeps the code that V8 compiles from them for the next start (docs/decisions/0033).
 * If anything is wrong with the cache, V8 compiles the files as usual.
 *
 *    cache   checksum of the rest: 4 bytes | length of the index: 4 bytes | `Index` as JSON | the code of each file
 */
import { closeSync, fstatSync, lstatSync, openSync, readFileSync, type Stats, statSync } from "node:fs";
import { access, constants, lstat, mkdir, readdir, rename, rm, stat, writeFile } from "node:fs/promises";
import { createRequire, isBuiltin, Module } from "node:module";
import { homedir } from "node:os";
import { dirname, isAbsolute, join } from "node:path";
import { Script } from "node:vm";
import { crc32 } from "node:zlib";

interface Index {
  /** The Node.js program that wrote the cache. */
  readonly writer: string;
  readonly files: readonly (readonly [name: string, sourceChecksum: number, codeBytes: number])[];
}

const HEAD_BYTES = 8;
/** A cache has 1 or 2 MB. If there are more, the oldest are removed. */
const CACHES_MAX = 16;
const OTHERS_MAY_WRITE = 0o022;
/** Options of Node.js for tools such as tracers, which must see each file that is loaded. */
const HOOKS = /(^|\s)(-r|--require|--import|--(experimental-)?loader)\b/;

const plain = createRequire(import.meta.url);
/** Shared with Node.js, so that no file is loaded twice. */
const modules = plain.cache;

export class CodeCache {
  /** By file: the code in the cache. Once the file is loaded, its script, which has what V8 has compiled since. */
  readonly #code = new Map<string, { readonly checksum: number; readonly code: Buffer | Script }>();
  /** Undefined if there is no place for a cache. */
  #path: string | undefined;
  #writer = "";
  #isStale = false;
  #saved: Promise<void> = Promise.resolve();

  /** Each `use` has a cache of its own, for each installation of quorate and of Node.js. */
  constructor(use: string) {
    const { NODE_DISABLE_COMPILE_CACHE, NODE_V8_COVERAGE, NODE_OPTIONS, XDG_CACHE_HOME = "" } = process.env;
    const options = [...process.execArgv, NODE_OPTIONS].join(" ");
    if (NODE_DISABLE_COMPILE_CACHE || NODE_V8_COVERAGE || HOOKS.test(options)) return;
    if ("bun" in process.versions || "deno" in process.versions) return;
    try {
      // V8 also takes code from another release of Node.js with the same version of V8, and then crashes.
      const { ino, size, mtimeMs, ctimeMs } = statSync(process.execPath);
      this.#writer = [process.version, process.arch, ino, size, mtimeMs, ctimeMs].join();
      // V8 refuses code that was compiled with other options.
      const name = crc32([process.execPath, import.meta.url, options].join()).toString(16);
      const caches = isAbsolute(XDG_CACHE_HOME) ? XDG_CACHE_HOME : join(homedir(), ".cache");
      if (!isAbsolute(caches)) return;
      this.#path = join(caches, "quorate", `${use}-${name}.v8`);
      this.#read(this.#path);
    } catch {
      // There is no cache yet, or no home directory.
    }
  }

  /** Like `require`, for an absolute path. The files that this file requires come from the cache too. */
  require(filename: string): unknown {
    const loaded = modules[filename];
    if (loaded !== undefined) return loaded.exports;
    const script = this.#path !== undefined && /\.c?js$/.test(filename) ? this.#compile(filename) : undefined;
    if (script === undefined) return plain(filename);
    const folder = dirname(filename);
    const resolve = (id: string): string => {
      // Node.js needs longer to find a neighbour of a file than V8 needs to take its code from the cache.
      const near = id.startsWith("./") ? `${folder}${id.slice(1)}${id.endsWith(".js") ? "" : ".js"}` : "";
      return this.#code.has(near) ? near : createRequire(filename).resolve(id);
    };
    const require = (id: string): unknown => (isBuiltin(id) ? plain(id) : this.require(resolve(id)));
    const module = new Module(filename);
    module.filename = filename;
    modules[filename] = module;
    try {
      const { exports } = module;
      script.runInThisContext().call(exports, exports, Object.assign(require, { resolve }), module, filename, folder);
    } catch (error) {
      delete modules[filename];
      throw error;
    }
    module.loaded = true;
    return module.exports;
  }

  /** Undefined if Node.js itself must load the file. */
  #compile(filename: string): Script | undefined {
    const source = readFileSync(filename);
    // V8 itself compares only the length of the source.
    const checksum = crc32(source);
    const kept = this.#code.get(filename);
    const cachedData = kept?.checksum === checksum && Buffer.isBuffer(kept.code) ? kept.code : undefined;
    const wrapped = `(function (exports, require, module, __filename, __dirname) {\n${source}\n})`;
    // `import()` does not work in a script. After a brace, it is a type in a comment.
    if (cachedData === undefined && /(?<!@\w+ \{)\bimport\(/.test(wrapped)) return undefined;
    try {
      const script = new Script(wrapped, { filename, lineOffset: -1, cachedData });
      if (script.cachedDataRejected !== false) this.#isStale = true;
      this.#code.set(filename, { checksum, code: script });
      return script;
    } catch {
      return undefined; // an ES module, for example
    }
  }

  /**
   * Writes the cache if it lacked a file. Call this after the program has done its usual work, because V8 compiles a
   * function only when it first runs. Never rejects: without a cache, the next start only takes longer.
   */
  save(): Promise<void> {
    const path = this.#path;
    if (this.#isStale && path !== undefined) this.#saved = this.#saved.then(() => this.#write(path)).catch(() => {});
    this.#isStale = false;
    return this.#saved;
  }

  #read(path: string): void {
    // A user that can change the cache can run code as this user.
    if (!isPrivate(lstatSync(dirname(path)))) return;
    const fd = openSync(path, "r");
    try {
      if (!isPrivate(fstatSync(fd))) return;
      const bytes = readFileSync(fd);
      // V8 does not notice damaged code.
      if (bytes.readUInt32BE(0) !== crc32(bytes.subarray(4))) return;
      let at = HEAD_BYTES + bytes.readUInt32BE(4);
      const { writer, files } = JSON.parse(bytes.toString("utf8", HEAD_BYTES, at)) as Index;
      if (writer !== this.#writer) return;
      for (const [name, checksum, length] of files) {
        this.#code.set(name, { checksum, code: bytes.subarray(at, (at += length)) });
      }
    } finally {
      closeSync(fd);
    }
  }

  async #write(path: string): Promise<void> {
    const directory = dirname(path);
    for (const each of [dirname(directory), directory]) {
      if (await exists(each)) continue;
      // Under `sudo`, the home directory may belong to another user, who could not use a directory of root's.
      if (isOwn(await stat(dirname(each)))) await mkdir(each, { recursive: true, mode: 0o700 });
    }
    if (!isPrivate(await lstat(directory))) return;
    // If no file can be written here, do not spend time on its content.
    await access(directory, constants.W_OK);
    // Other processes may read or write the cache at the same time.
    const part = `${path}.${process.pid}`;
    try {
      // Only a new file, so that no link leads the bytes into another file.
      await writeFile(part, await this.#encode(), { flag: "wx", mode: 0o600 });
      await rename(part, path);
    } finally {
      await rm(part, { force: true });
    }
    const caches = (await readdir(directory)).filter((name) => /\.v8(\.\d+)?$/.test(name));
    const aged = await Promise.all(caches.map(async (name) => [name, await stat(join(directory, name))] as const));
    aged.sort(([, a], [, b]) => b.mtimeMs - a.mtimeMs);
    for (const [name] of aged.slice(CACHES_MAX)) await rm(join(directory, name));
  }

  async #encode(): Promise<Buffer> {
    const files: Index["files"][number][] = [];
    const codes: Buffer[] = [];
    for (const [name, { checksum, code }] of this.#code) {
      // Files of an earlier build are gone. While this waits, a member also gets on with its work.
      if (!(await exists(name))) continue;
      codes.push(Buffer.isBuffer(code) ? code : code.createCachedData());
      files.push([name, checksum, codes.at(-1)!.length]);
    }
    const index = Buffer.from(JSON.stringify({ writer: this.#writer, files } satisfies Index));
    const bytes = Buffer.concat([Buffer.alloc(HEAD_BYTES), index, ...codes]);
    bytes.writeUInt32BE(index.length, 4);
    bytes.writeUInt32BE(crc32(bytes.subarray(4)), 0);
    return bytes;
  }
}

function exists(path: string): Promise<boolean> {
  return stat(path).then(
    () => true,
    () => false,
  );
}

/** Windows has no such numbers. There, only its user can write to a home directory. */
function isOwn({ uid }: Stats): boolean {
  return process.geteuid === undefined || uid === process.geteuid();
}

function isPrivate(stats: Stats): boolean {
  return process.geteuid === undefined || (isOwn(stats) && (stats.mode & OTHERS_MAY_WRITE) === 0);
}
