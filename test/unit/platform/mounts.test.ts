import { expect, test } from "vitest";
import { isInContainer, missingMount } from "../../../src/platform/node/mounts.ts";

const TABLE = `# /etc/fstab
UUID=1 /               ext4 defaults        0 1
UUID=2 /var/lib/store  ext4 defaults,nofail 0 2
UUID=3 /mnt/my\\040disk ext4 defaults       0 2
#UUID=4 /srv           ext4 defaults        0 2
UUID=5 none            swap sw              0 0
`;
const mounted = (...places: readonly string[]): string =>
  ["/", "/proc", ...places].map((place, i) => `${i} 1 8:1 / ${place} rw - ext4 /dev/sda rw\n`).join("");

test.each([
  ["/var/lib/store/member", "/var/lib/store"],
  ["/var/lib/store", "/var/lib/store"],
  ["/var/lib/storehouse", undefined],
  ["/mnt/my disk/data", "/mnt/my disk"],
  ["/srv/data", undefined],
  ["/home/ann/data", undefined],
])("%s waits for the volume %s", (directory, place) => {
  expect(missingMount(directory, TABLE, mounted())).toBe(place);
  expect(missingMount(directory, TABLE, mounted("/var/lib/store", "/mnt/my\\040disk"))).toBeUndefined();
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
