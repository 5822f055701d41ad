/** Memory, CPU time and children of processes. Linux only. */
import { readdirSync, readFileSync } from "node:fs";

/** Linux counts in hundredths. */
const TICKS_PER_SECOND = 100;

/** The children of a process, their children, and so on. None if the process has exited, or the system is not Linux. */
export function descendants(pid: number): number[] {
  try {
    const children = readFileSync(`/proc/${pid}/task/${pid}/children`, "utf8").match(/\d+/g) ?? [];
    return children.map(Number).flatMap((child) => [child, ...descendants(child)]);
  } catch {
    return [];
  }
}

/** Resident memory. */
export function residentMb(pid: number): number {
  return Number(/VmRSS:\s+(\d+)/.exec(readFileSync(`/proc/${pid}/status`, "utf8"))?.[1] ?? 0) / 1024;
}

/** Resident memory without mapped files, which the kernel can take back. */
export function anonymousMb(pid: number): number {
  return Number(/RssAnon:\s+(\d+)/.exec(readFileSync(`/proc/${pid}/status`, "utf8"))?.[1] ?? 0) / 1024;
}

/** Bytes that the process has made the kernel write to its disks. */
export function writtenBytes(pid: number): number {
  return Number(/^write_bytes: (\d+)/m.exec(readFileSync(`/proc/${pid}/io`, "utf8"))?.[1] ?? 0);
}

/** User and system time so far. */
export const cpuSeconds = (pid: number): number => userAndSystem(pid, 11);

/** The same for the children that have exited. */
export const childrenSeconds = (pid: number = process.pid): number => userAndSystem(pid, 13);

function userAndSystem(pid: number, field: number): number {
  // The name, in brackets, may hold anything.
  const fields = readFileSync(`/proc/${pid}/stat`, "utf8").split(") ")[1]!.split(" ");
  return (Number(fields[field]) + Number(fields[field + 1])) / TICKS_PER_SECOND;
}

/** Like `mainThreadSeconds`, for all threads that run. */
export function threadsSeconds(pid: number): number {
  return readdirSync(`/proc/${pid}/task`).reduce((sum, thread) => sum + mainThreadSeconds(Number(thread)), 0);
}

/** CPU time of the main thread. Finer than `cpuSeconds`, but up to a few milliseconds late while the thread runs. */
function mainThreadSeconds(pid: number): number {
  return Number(readFileSync(`/proc/${pid}/schedstat`, "utf8").split(" ")[0]) / 1e9;
}
