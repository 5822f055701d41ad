import { readFile } from "node:fs/promises";
import { StoreError } from "../../base/errors.ts";

/**
 * Call this before a new member uses the directory. Throws `DISK_FAILED` if the directory belongs on a volume that is
 * not mounted yet. The volume may already hold a member's data, which a new member would hide.
 */
export async function requireMounted(directory: string): Promise<void> {
  // Only Linux has these two files.
  const [table, mounted] = await Promise.all(
    ["/etc/fstab", "/proc/self/mountinfo"].map((file) => readFile(file, "utf8").catch(() => "")),
  );
  const mountPoint = mounted === "" ? undefined : missingMount(directory, table!, mounted!);
  if (mountPoint === undefined) return;
  const message = `quorate: the data directory ${directory} belongs on the volume ${mountPoint} (/etc/fstab), which is not mounted. Mount it, and start the member again`;
  throw new StoreError("DISK_FAILED", { message, details: { reason: "failed" } });
}

/** The mount point above the directory that `/etc/fstab` lists, but `/proc/self/mountinfo` does not. */
export function missingMount(directory: string, table: string, mounted: string): string | undefined {
  const column = (text: string, at: number): string[] =>
    text.split("\n").map((line) => (line.trim().split(/\s+/)[at] ?? "").replaceAll("\\040", " "));
  const isMounted = new Set(column(mounted, 4));
  return column(table.replace(/^\s*#.*$/gm, ""), 1)
    .filter((mountPoint) => mountPoint.startsWith("/") && mountPoint !== "/")
    .map((mountPoint) => mountPoint.replace(/\/$/, ""))
    .find((mountPoint) => `${directory}/`.startsWith(`${mountPoint}/`) && !isMounted.has(mountPoint));
}

/**
 * Whether the directory is on a container's ephemeral storage, and so is deleted with it. `mounted` is the content of
 * `/proc/self/mountinfo`.
 */
export function isInContainer(directory: string, mounted: string): boolean {
  const [own = ""] = mounted
    .split("\n")
    .filter((line) => `${directory}/`.startsWith(`${line.split(" ")[4]?.replace(/\/$/, "")}/`))
    .sort((a, b) => b.split(" ")[4]!.length - a.split(" ")[4]!.length);
  // An overlay layer, an anonymous volume, or Kubernetes' `emptyDir`.
  return / - overlay | \S*\/volumes\/([0-9a-f]{64}\/_data|kubernetes\.io~empty-dir)/.test(own);
}
