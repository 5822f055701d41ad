import { readFile, realpath } from "node:fs/promises";
import { basename, dirname, join, resolve } from "node:path";
import { StoreError } from "../../base/errors.ts";

/** The files that say which volumes should be mounted, and which are. */
export interface MountTables {
  readonly listed: string;
  readonly mounted: string;
}

/** Only Linux has both. */
const SYSTEM_TABLES: MountTables = { listed: "/etc/fstab", mounted: "/proc/self/mountinfo" };

/**
 * Call this before a new member uses the directory. Throws `DISK_FAILED` if the directory belongs on a volume that is
 * not mounted yet. The volume may already hold a member's data, which a new member would hide.
 */
export async function requireMounted(directory: string): Promise<void> {
  const why = await whyNotMounted(directory);
  if (why === undefined) return;
  const message = `quorate: the data directory ${why}. Mount it, and start the member again`;
  throw new StoreError("DISK_FAILED", { message, details: { reason: "failed" } });
}

/** Undefined unless the directory belongs on a volume that is not mounted. The text begins with the directory. */
export async function whyNotMounted(
  directory: string,
  tables: MountTables = SYSTEM_TABLES,
): Promise<string | undefined> {
  const listed = (await mountPointsIn(tables.listed, 1)).filter((point) => point !== "/");
  if (listed.length === 0) return undefined;
  // The kernel names mount points without symbolic links. Other volumes are not touched, because they may hang.
  const real = await realPathOf(directory);
  const expected: string[] = [];
  for (const point of listed) expected.push(contains(point, directory) ? await realPathOf(point) : point);
  const mounted = await mountPointsIn(tables.mounted, 4);
  const [deepest] = [...expected, ...mounted]
    .filter((point) => contains(point, real))
    .sort((a, b) => b.length - a.length);
  if (mounted.length === 0 || deepest === undefined || mounted.includes(deepest)) return undefined;
  return `${directory} belongs on the volume ${deepest} (${tables.listed}), which is not mounted`;
}

/** Empty if the file cannot be read. */
async function mountPointsIn(file: string, column: number): Promise<readonly string[]> {
  const text = await readFile(file, "utf8").catch(() => "");
  return text
    .split("\n")
    .filter((line) => !line.trimStart().startsWith("#"))
    .map((line) => line.trim().split(/\s+/)[column] ?? "")
    .filter((point) => point.startsWith("/"))
    .map((point) => resolve(point.replaceAll("\\040", " ")));
}

function contains(mountPoint: string, path: string): boolean {
  return mountPoint === "/" || `${path}/`.startsWith(`${mountPoint}/`);
}

/** The end of the path need not exist. */
async function realPathOf(path: string): Promise<string> {
  const parent = dirname(path);
  return realpath(path).catch(async () => (parent === path ? path : join(await realPathOf(parent), basename(path))));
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
