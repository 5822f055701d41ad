import { readFile, readlink, realpath } from "node:fs/promises";
import { basename, dirname, join, relative, resolve } from "node:path";
import { StoreError } from "../../base/errors.ts";

/** The files that say which volumes should be mounted, and which are. */
export interface MountTables {
  readonly listed: string;
  readonly mounted: string;
}

/** A line of `/etc/fstab`. */
interface Listed {
  readonly source: string;
  readonly point: string;
  readonly options: readonly string[];
}

/** A line of `/proc/self/mountinfo`. */
interface Mount extends Listed {
  readonly device: string;
  /** The directory of the file system that appears at `point`. */
  readonly root: string;
  readonly type: string;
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
  const message = `quorate: the data directory ${why}. Then start the member again`;
  throw new StoreError("DISK_FAILED", { message, details: { reason: "failed" } });
}

/** Undefined unless the directory belongs on a volume that is not mounted. The text begins with the directory. */
export async function whyNotMounted(
  directory: string,
  tables: MountTables = SYSTEM_TABLES,
): Promise<string | undefined> {
  const listed = (await rowsOf(tables.listed))
    // A tmpfs that is not mounted has no data to hide.
    .filter(([, , type]) => type !== "tmpfs")
    .map(([source = "", point = "", , options = ""]) => ({ source, point, options: options.split(",") }))
    .filter((line) => line.point.startsWith("/") && resolve(line.point) !== "/" && !bindsOntoItself(line));
  if (listed.length === 0) return undefined;
  // The kernel names mount points without symbolic links. Other volumes are not touched, because they may hang.
  const real = await realPathOf(directory);
  const expected: Listed[] = [];
  for (const line of listed) {
    const point = resolve(line.point);
    expected.push({ ...line, point: contains(point, directory) ? await realPathOf(point) : point });
  }
  const mounted = await volumesIn(tables.mounted, real, expected);
  const [deepest] = [...expected.map(({ point }) => point), ...mounted]
    .filter((point) => contains(point, real))
    .sort((a, b) => b.length - a.length);
  if (mounted.length === 0 || deepest === undefined || mounted.includes(deepest)) return undefined;
  return `${directory} belongs on the volume ${deepest} (${tables.listed}), which is not mounted. Mount it, or remove its line from ${tables.listed} if the volume is gone for good`;
}

/** The fields of each line. Empty if the file cannot be read. */
async function rowsOf(file: string): Promise<readonly (readonly string[])[]> {
  const lines = (await readFile(file, "utf8").catch(() => "")).split("\n").map((line) => line.trim());
  return lines
    .filter((line) => line !== "" && !line.startsWith("#"))
    .map((line) => line.split(/\s+/).map((field) => field.replaceAll("\\040", " ")));
}

/** Such a line only adds options like `nodev`. The directory has the same content without it. */
function bindsOntoItself({ source, point, options }: Listed): boolean {
  const isBind = options.includes("bind") || options.includes("rbind");
  return isBind && source.startsWith("/") && resolve(source) === resolve(point);
}

/** The mount points above the path, without directories that are only bound onto themselves, as by systemd's `ReadWritePaths`. */
async function volumesIn(mountinfo: string, path: string, listed: readonly Listed[]): Promise<readonly string[]> {
  const mounts = (await rowsOf(mountinfo)).map(mountOf).filter(({ point }) => contains(point, path));
  const looksSelfBound = ({ device, source, root, point }: Mount): boolean =>
    mounts.some((outer) => {
      const isAbove = outer.point !== point && contains(outer.point, point);
      const isSameVolume = outer.device === device && outer.source === source;
      return isAbove && isSameVolume && join(outer.root, relative(outer.point, point)) === root;
    });
  return mounts
    .filter((mount) => !looksSelfBound(mount) || listed.some((line) => isSubvolumeOf(line, mount)))
    .map(({ point }) => point);
}

function mountOf(fields: readonly string[]): Mount {
  const [, , device = "", root = "", point = ""] = fields;
  const [type = "", source = "", options = ""] = fields.slice(fields.indexOf("-") + 1);
  return { device, root, point, type, source, options: options.split(",") };
}

/** Whether this is the btrfs subvolume that the line names. `@/var` below a root of `@` looks bound onto itself. */
function isSubvolumeOf(line: Listed, mount: Mount): boolean {
  // A bound directory has the options of the subvolume around it.
  const isWholeSubvolume = mount.type === "btrfs" && optionOf(mount, "subvol") === mount.root;
  if (line.point !== mount.point || !isWholeSubvolume) return false;
  const [name, id] = [optionOf(line, "subvol"), optionOf(line, "subvolid")];
  if (name !== undefined) return resolve("/", name) === mount.root;
  return id !== undefined && id === optionOf(mount, "subvolid");
}

function optionOf({ options }: Listed, name: string): string | undefined {
  return options.findLast((each) => each.startsWith(`${name}=`))?.slice(name.length + 1);
}

function contains(mountPoint: string, path: string): boolean {
  return mountPoint === "/" || `${path}/`.startsWith(`${mountPoint}/`);
}

/** The end of the path need not exist, and nor need the target of a symbolic link. */
async function realPathOf(path: string): Promise<string> {
  try {
    return await realpath(path);
  } catch (error) {
    if (dirname(path) === path) return path;
    const parent = await realPathOf(dirname(path));
    // A loop of links has another code.
    const isMissing = (error as NodeJS.ErrnoException).code === "ENOENT";
    const target = isMissing ? await readlink(path).catch(() => undefined) : undefined;
    return target === undefined ? join(parent, basename(path)) : realPathOf(resolve(parent, target));
  }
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
