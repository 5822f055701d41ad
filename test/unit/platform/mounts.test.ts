import { appendFileSync, mkdirSync, realpathSync, symlinkSync, writeFileSync } from "node:fs";
import { describe, expect, test } from "vitest";
import { isInContainer, whyNotMounted } from "../../../src/platform/node/mounts.ts";
import { temporaryDir } from "../../support/directory.ts";
import { mountTables } from "../../support/mount-tables.ts";

const TABLE = `# /etc/fstab
UUID=1 /                ext4 defaults        0 1
UUID=2 /disks/store/    ext4 defaults,nofail 0 2
UUID=3 /nas/my\\040disk ext4 defaults        0 2
#UUID=4 /old            ext4 defaults        0 2
UUID=5 none             swap sw              0 0
UUID=6 /nas             ext4 defaults,nofail 0 2
`;

describe.skipIf(process.platform === "win32")("a volume that is not mounted", () => {
  async function missing(directory: string, table: string, ...mounted: readonly string[]): Promise<string | undefined> {
    const tables = mountTables(table);
    tables.mount(...mounted);
    return (await whyNotMounted(directory, tables))?.match(/the volume (.*) \(/)?.[1];
  }

  test.each([
    ["/disks/store/member", "/disks/store"],
    ["/disks/store", "/disks/store"],
    ["/disks/storehouse", undefined],
    ["/nas/my disk/data", "/nas/my disk"],
    ["/old/data", undefined],
  ])("%s waits for the volume %s", async (directory, place) => {
    expect(await missing(directory, TABLE)).toBe(place);
    expect(await missing(directory, TABLE, "/disks/store", "/nas/my\\040disk")).toBeUndefined();
  });

  test("only the deepest mount point counts, listed or mounted", async () => {
    expect(await missing("/nas/backups/app", TABLE, "/nas/backups")).toBeUndefined();
    expect(await missing("/nas/other", TABLE, "/nas/backups")).toBe("/nas");
    expect(await missing("/nas/my disk/data", TABLE, "/nas")).toBe("/nas/my disk");
  });

  test("a directory that a sandbox binds onto itself is no volume", async () => {
    for (const point of ["/nas", "/nas/backups"]) {
      const tables = mountTables(TABLE);
      appendFileSync(tables.mounted, `9 1 8:1 ${point} ${point} rw - ext4 /dev/sda rw\n`);
      expect(await whyNotMounted("/nas/backups/app", tables)).toContain("the volume /nas (");
      appendFileSync(tables.mounted, "10 1 0:50 / /nas rw - nfs nas:/ rw\n");
      expect(await whyNotMounted("/nas/backups/app", tables)).toBeUndefined();
    }
  });

  // Each layout has its line of /etc/fstab for /srv/store, the mounts around that, and its own mount.
  const EXT4 = "8:1 / / rw shared:1 - ext4 /dev/sda1 rw";
  const btrfs = (root: string, point: string, id: number, subvolume = root): string =>
    `0:30 ${root} ${point} rw,relatime shared:1 - btrfs /dev/sda2 rw,ssd,subvolid=${id},subvol=${subvolume}`;
  const ON_EXT4 = { around: [EXT4], sandbox: "8:1 /srv/store /srv/store rw - ext4 /dev/sda1 rw" };
  const ON_BTRFS = { around: [btrfs("/@", "/", 256)], sandbox: btrfs("/@/srv/store", "/srv/store", 256, "/@") };
  const NESTED = btrfs("/@/srv/store", "/srv/store", 260);
  const NFS = "0:51 / /srv/store rw shared:9 - nfs4 nas:/store rw,vers=4.2";

  async function isMissing(line: string, mounts: readonly string[]): Promise<boolean> {
    const tables = mountTables(line);
    writeFileSync(tables.mounted, mounts.map((mount, at) => `${20 + at} 1 ${mount}\n`).join(""));
    return (await whyNotMounted("/srv/store/app", tables)) !== undefined;
  }

  test.for([
    { ...ON_BTRFS, line: "UUID=1 /srv/store btrfs subvol=@/srv/store 0 0", own: NESTED },
    { ...ON_BTRFS, line: "UUID=1 /srv/store/ btrfs noatime,subvol=/@/srv/store 0 0", own: NESTED },
    { ...ON_BTRFS, line: "UUID=1 /srv/store btrfs subvolid=260 0 0", own: NESTED },
    { ...ON_BTRFS, line: "UUID=1 /srv/store btrfs subvol=@store 0 0", own: btrfs("/@store", "/srv/store", 261) },
    {
      ...ON_BTRFS,
      line: "UUID=2 /srv/store btrfs subvolid=256 0 0",
      own: "0:31 /data /srv/store rw - btrfs /dev/sdb rw,subvolid=256,subvol=/data",
    },
    { ...ON_EXT4, line: "UUID=1 /srv/store btrfs subvol=srv/store 0 0", own: btrfs("/srv/store", "/srv/store", 256) },
    {
      around: ["0:25 / / rw shared:1 - zfs rpool/ROOT rw,xattr"],
      sandbox: "0:25 /srv/store /srv/store rw - zfs rpool/ROOT rw,xattr",
      line: "rpool/store /srv/store zfs defaults 0 0",
      own: "0:26 / /srv/store rw shared:2 - zfs rpool/store rw,xattr",
    },
    { ...ON_EXT4, line: "nas:/store /srv/store nfs4 _netdev,nofail 0 0", own: NFS },
    {
      around: [EXT4, "0:52 / /srv rw - cifs //nas/share rw"],
      sandbox: "0:52 /store /srv/store rw - cifs //nas/share rw",
      line: "//nas/share/store /srv/store cifs guest 0 0",
      own: "0:52 /store /srv/store rw - cifs //nas/share/store rw",
    },
    // The first access mounts the volume, or fails.
    {
      ...ON_EXT4,
      line: "nas:/store /srv/store nfs4 noauto,x-systemd.automount 0 0",
      own: "0:40 / /srv/store rw shared:8 - autofs systemd-1 rw,fd=50,direct",
    },
    {
      ...ON_EXT4,
      line: "/var/store /srv/store none bind 0 0",
      own: "8:1 /var/store /srv/store rw - ext4 /dev/sda1 rw",
    },
    {
      ...ON_EXT4,
      line: "/srv/store /srv/store ecryptfs defaults 0 0",
      own: "0:60 / /srv/store rw - ecryptfs /srv/store rw",
    },
  ])("only its own mount satisfies the line $line", async ({ line, around, own, sandbox }) => {
    expect(await isMissing(line, around)).toBe(true);
    expect(await isMissing(line, [...around, sandbox])).toBe(true);
    expect(await isMissing(line, [...around, own])).toBe(false);
    expect(await isMissing(line, [...around, own, own])).toBe(false);
  });

  test.each(["subvol=@store", "subvolid=261", "defaults"])(
    "another subvolume at the mount point does not satisfy a line with %s",
    async (option) => {
      expect(await isMissing(`UUID=2 /srv/store btrfs ${option} 0 0`, [...ON_BTRFS.around, NESTED])).toBe(true);
    },
  );

  test.each(["/srv/store /srv/store none bind,nodev,nosuid 0 0", "/srv/store/ /srv/store none nodev,rbind 0 0"])(
    "the line %s names no volume, and hides none",
    async (line) => {
      const { around, sandbox: bound } = ON_EXT4;
      expect(await isMissing(line, around)).toBe(false);
      expect(await isMissing(line, [...around, bound])).toBe(false);
      for (const point of ["/srv", "/srv/store"]) {
        expect(await isMissing(`nas:/store ${point} nfs4 nofail 0 0\n${line}`, [...around, bound])).toBe(true);
      }
    },
  );

  test("a tmpfs line names no volume, and hides none", async () => {
    const line = "tmpfs /nas/scratch tmpfs nosuid,nodev 0 0";
    expect(await missing("/nas/scratch/app", line)).toBeUndefined();
    expect(await missing("/nas/scratch/app", TABLE + line)).toBe("/nas");
  });

  test("the message says what to do about a stale line", async () => {
    const tables = mountTables(TABLE);
    expect(await whyNotMounted("/nas/app", tables)).toContain(`remove its line from ${tables.listed} if the volume`);
  });

  test("a symbolic link into a missing volume names that volume", async () => {
    const link = `${realpathSync(temporaryDir())}/link`;
    symlinkSync("/nas/backups/app", link);
    expect(await missing(link, TABLE)).toBe("/nas");
  });

  test("a symbolic link hides no volume, and no mount", async () => {
    const root = realpathSync(temporaryDir());
    mkdirSync(`${root}/volume`);
    symlinkSync(`${root}/volume`, `${root}/link`);
    for (const listed of ["volume", "link"]) {
      const table = `nas:/ ${root}/${listed} nfs defaults 0 0`;
      expect(await missing(`${root}/link/app`, table)).toBe(`${root}/volume`);
      expect(await missing(`${root}/link/app`, table, `${root}/volume`)).toBeUndefined();
    }
  });
});

test.each([
  ["no volume at all", "/ /", "overlay", true],
  ["a volume without a name", `/var/lib/docker/volumes/${"0f".repeat(32)}/_data /data`, "ext4", true],
  ["Kubernetes' emptyDir", "/var/lib/kubelet/pods/1-2/volumes/kubernetes.io~empty-dir/data /data", "ext4", true],
  ["a volume with a name", "/var/lib/docker/volumes/quorate/_data /data", "ext4", false],
  ["a directory of the host", "/srv/quorate /data", "xfs", false],
])("with %s, removing the container deletes the data: %s %s %s", (_, place, type, isDeleted) => {
  const table = `1 0 0:9 / / rw - overlay overlay rw\n2 1 8:1 ${place} rw,relatime - ${type} /dev/sda rw\n`;
  expect(isInContainer("/data/n1", table)).toBe(isDeleted);
});
