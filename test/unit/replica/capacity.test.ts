import { expect, test } from "vitest";
import { capacityOf, isTooSmall, type SizeOn } from "../../../src/autopilot/capacity.ts";
import type { Resources } from "../../../src/platform/world.ts";

const MIB = 1 << 20;
const sizeOn: SizeOn = ({ isDiskInMemory }) => ({
  diskBytes: 200 * MIB,
  memoryBytes: (isDiskInMemory ? 510 : 110) * MIB,
  heapBytes: 90 * MIB,
});
const volume = (mebibytes: number): Resources => ({ volumeBytes: mebibytes * MIB });
const memory = (mebibytes: number): Resources => ({ memoryLimitBytes: mebibytes * MIB });

test.each<[string, own: Resources, holders: Resources[], quota: number, lacks: string[]]>([
  ["unknown limits", {}, [{}], 0, []],
  ["a volume whose quota is below the data", volume(600), [volume(10_000)], 0, ["diskBytes"]],
  ["a smaller volume that is large enough", volume(2_000), [volume(10_000)], 0, []],
  ["almost the volume of one holder", volume(590), [volume(10_000), volume(600)], 0, []],
  ["a volume with room, and a quota that the user has set", volume(600), [volume(10_000)], 100 * MIB, []],
  ["a volume below the data, without quotas", volume(150), [volume(10_000)], -1, ["diskBytes"]],
  ["a memory quota below the data", memory(512), [memory(1_024)], 0, ["memoryBytes"]],
  ["the memory limit of the holders", memory(512), [memory(512)], 0, []],
  ["no data directory", { ...memory(1_024), isDiskInMemory: true }, [memory(1_024)], 0, ["memoryBytes"]],
  ["a small heap", { heapLimitBytes: 256 * MIB }, [{}], 0, ["heapBytes"]],
])("a replica with %s", (_, own, holders, quota, lacks) => {
  const capacities = holders.map((each) => capacityOf(each, quota));
  const resources = ["diskBytes", "memoryBytes", "heapBytes"] as const;
  expect(resources.filter((each) => isTooSmall(each, sizeOn, capacityOf(own, quota), capacities))).toEqual(lacks);
});

test("a size that does not fit on the wire sets no limit", () => {
  expect(capacityOf({ volumeBytes: 2 ** 63 }, 0).diskBytes).toBeUndefined();
});
