import { readFileSync, statSync } from "node:fs";
import { hostname, uptime } from "node:os";

/** See `World.location`. Only Linux has a boot id. Elsewhere, the name of the host stands in for it. */
export function locationOf(dir: string): string | undefined {
  try {
    const { dev, ino } = statSync(dir, { bigint: true });
    const boot = process.platform === "linux" ? readFileSync("/proc/sys/kernel/random/boot_id", "utf8") : hostname();
    return `${boot.trim()} ${dev} ${ino}`;
  } catch {
    // A sandbox may hide /proc. The location is then unknown, which only makes some starts slower.
    return undefined;
  }
}

/** See `World.uptime`. */
export function uptimeMs(): number | undefined {
  try {
    return uptime() * 1_000;
  } catch {
    // The permission model of Node.js may forbid the call.
    return undefined;
  }
}
