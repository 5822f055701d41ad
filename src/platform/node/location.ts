import { readFileSync, statSync } from "node:fs";
import { hostname } from "node:os";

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
