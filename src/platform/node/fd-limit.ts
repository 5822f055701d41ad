/** File descriptor limits: how many files and sockets this process may have open. */
import { closeSync, openSync, readdirSync, readFileSync } from "node:fs";
import { readdir } from "node:fs/promises";
import { devNull } from "node:os";
import { isError } from "../../base/errors.ts";
import type { Logger } from "../log.ts";

/** Most systems allow at least a thousand. */
const LOW_LIMIT = 1_024;

let limit: number | undefined;

/** `Infinity` if there is no limit. Node.js raises its soft limit at startup, so the shell may show a lower one. */
export function descriptorLimit(): number {
  limit ??= fromProc("limits", /^Max open files +(\d+)/m) ?? fromReport() ?? Number.POSITIVE_INFINITY;
  return limit;
}

/**
 * Reads a number about this process from Linux's /proc. Undefined on other systems, and if the application may not read
 * it (`node --permission`).
 */
export function fromProc(file: "limits" | "status", pattern: RegExp): number | undefined {
  const found = pattern.exec(ifReadable(() => readFileSync(`/proc/self/${file}`, "utf8")) ?? "");
  return found === null ? undefined : Number(found[1]);
}

/** Undefined if `read` throws. To read a statistic, Node.js may open a file, and no descriptor may be free. */
export function ifReadable<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch {
    return undefined;
  }
}

/**
 * The fallback if /proc names no limit. It takes ten milliseconds or more. Undefined if there is no limit, as on
 * Windows.
 */
function fromReport(): number | undefined {
  const report: { readonly userLimits?: { readonly open_files?: { readonly soft?: unknown } } } =
    process.report.getReport();
  const soft = report.userLimits?.open_files?.soft;
  return typeof soft === "number" ? soft : undefined;
}

/**
 * How many more file descriptors this process can open at most. The OS gives a new file the lowest free number, so all
 * lower ones are in use. `used` counts instead if the application may not open that file (`node --permission`).
 */
export function freeDescriptors(used: number): number {
  if (descriptorLimit() === Infinity) return Infinity;
  try {
    const lowestFree = openSync(devNull, "r");
    closeSync(lowestFree);
    return descriptorLimit() - lowestFree;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === "EMFILE" ? 0 : descriptorLimit() - used;
  }
}

/** How many files and sockets this process has open, or 0 where the OS does not report it. */
export async function openDescriptors(): Promise<number> {
  const open = await readdir("/proc/self/fd").catch(() => []);
  // One of them is the open directory itself.
  return Math.max(0, open.length - 1);
}

/** Warns if the file descriptor limit is low. `reserved` descriptors are reserved for the member itself. */
export function warnOnLowFdLimit(log: Logger, reserved: number): void {
  const maxFds = descriptorLimit();
  if (maxFds >= LOW_LIMIT) return;
  const clients = Math.max(0, maxFds - reserved - readdirSync("/dev/fd").length);
  log.warn(
    { limit: maxFds, clients },
    `this process is limited to ${maxFds} file descriptors: that is enough for about ${clients} clients, and further ones are rejected (raise it with "ulimit -n")`,
  );
}

/** Whether the process or the system had no free descriptor. LevelDB passes on only the text of the C library. */
export function isOutOfDescriptors(error: unknown): boolean {
  if (!isError(error)) return false;
  const { code } = error as NodeJS.ErrnoException;
  if (code === "EMFILE" || code === "ENFILE") return true;
  const text = /: (Too many open files( in system)?|No file descriptors available)$/;
  return text.test(error.message) || isOutOfDescriptors(error.cause);
}

/** Whether this many files can be open at once. `freeDescriptors` is only an upper bound. */
export function canOpen(count: number): boolean {
  const opened: number[] = [];
  try {
    while (opened.length < count) opened.push(openSync(devNull, "r"));
    return true;
  } catch (error) {
    return !isOutOfDescriptors(error);
  } finally {
    for (const descriptor of opened) closeSync(descriptor);
  }
}

/** A read needs one. But another thread may take a descriptor as soon as it is released. */
const READ_RESERVE_FDS = 4;

/** Descriptors for synchronous reads. The state machine reads in the middle of an entry, where it cannot wait. */
export class DescriptorReserve {
  readonly #held: number[] = [];
  /** How many were released, and not taken back yet. */
  #missing = 0;

  /** Holds none if the application may not open the null device (`node --permission`). */
  open(): void {
    this.#missing = READ_RESERVE_FDS;
    this.#refill();
    this.#missing = 0;
  }

  close(): void {
    this.#missing = 0;
    for (const descriptor of this.#held.splice(0)) closeSync(descriptor);
  }

  /** If `read` finds no free descriptor, releases one, and calls it again. */
  lend<T>(read: () => T): T {
    try {
      return read();
    } catch (error) {
      if (this.#held.length === 0 || !isOutOfDescriptors(error)) throw error;
      closeSync(this.#held.pop()!);
      this.#missing += 1;
      return this.lend(read);
    } finally {
      this.#refill();
    }
  }

  #refill(): void {
    for (; this.#missing > 0; this.#missing--) {
      const descriptor = ifReadable(() => openSync(devNull, "r"));
      if (descriptor === undefined) return;
      this.#held.push(descriptor);
    }
  }
}
