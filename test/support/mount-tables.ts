import { writeFileSync } from "node:fs";
import { join } from "node:path";
import type { MountTables } from "../../src/platform/node/mounts.ts";
import { temporaryDir } from "./directory.ts";

/** Files like Linux's, with this text as `/etc/fstab`. `mount` sets which volumes are mounted beside the root. */
export function mountTables(fstab: string): MountTables & { mount(...points: readonly string[]): void } {
  const dir = temporaryDir();
  const [listed, mounted] = [join(dir, "fstab"), join(dir, "mountinfo")];
  const mount = (...points: readonly string[]): void =>
    writeFileSync(
      mounted,
      ["/", ...points].map((point, i) => `${i} 1 8:1 / ${point} rw - ext4 /dev/sda rw\n`).join(""),
    );
  writeFileSync(listed, fstab);
  mount();
  return { listed, mounted, mount };
}
