/**
 * `node --require` this on Linux, and the process follows the rules of `PLATFORM`. For "win32" these are:
 *
 * - fsync fails on a handle that may not write.
 * - Every file has the mode 0666, and every directory 0777.
 * - Nothing can be renamed or removed while this process has a file below it open. Wine does not have this rule.
 * - There are no process groups.
 *
 * With `SCANNER`, the first attempt of each rename and removal also fails, as if a virus scanner had a file open.
 */
const fs = require("node:fs");
const { syncBuiltinESMExports } = require("node:module");
const { resolve } = require("node:path");

require("level"); // It chooses its binary by the platform.
Object.defineProperty(process, "platform", { value: process.env.PLATFORM });

const failure = (code, syscall) => Object.assign(new Error(`${code}: ${syscall}`), { code, syscall });

function mayWrite(fd) {
  const [, flags] = /flags:\s+(\d+)/.exec(fs.readFileSync(`/proc/self/fdinfo/${fd}`, "utf8"));
  return (Number.parseInt(flags, 8) & (fs.constants.O_WRONLY | fs.constants.O_RDWR)) !== 0;
}

function hasOpenFile(path) {
  return fs.readdirSync("/proc/self/fd").some((fd) => {
    try {
      return fs.readlinkSync(`/proc/self/fd/${fd}`).startsWith(`${resolve(path)}/`);
    } catch {
      return false; // closed meanwhile
    }
  });
}

function wrap(owner, name, replacement) {
  const real = owner[name];
  owner[name] = (...args) => replacement(real, ...args);
}

if (process.platform === "win32") {
  for (const name of ["fsync", "fdatasync"]) {
    wrap(fs, name, (real, fd, done) => (mayWrite(fd) ? real(fd, done) : setImmediate(done, failure("EPERM", name))));
  }
  wrap(fs.promises, "stat", async (real, ...args) => {
    const stats = await real(...args);
    if (typeof stats.mode === "number") stats.mode |= stats.isDirectory() ? 0o777 : 0o666;
    return stats;
  });
  const scanned = new Set();
  for (const name of ["rename", "rm"]) {
    wrap(fs.promises, name, async (real, path, ...args) => {
      if (process.env.SCANNER !== undefined && !scanned.delete(`${name} ${path}`)) {
        scanned.add(`${name} ${path}`);
        throw failure("EPERM", name);
      }
      if (hasOpenFile(path)) throw failure("EPERM", name);
      return real(path, ...args);
    });
  }
  wrap(fs, "rmSync", (real, path, options) => {
    if (hasOpenFile(path)) throw failure("EBUSY", "unlink");
    return real(path, options);
  });
  wrap(process, "kill", (real, pid, signal) => {
    if (pid < 0) throw failure("ESRCH", "kill");
    return real.call(process, pid, signal);
  });
  syncBuiltinESMExports();
}
