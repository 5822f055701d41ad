import { appendFileSync, mkdirSync, realpathSync, symlinkSync } from "node:fs";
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
