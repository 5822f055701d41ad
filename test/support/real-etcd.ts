/** Finds a supported etcd release for the tests of quorate's client. */
import { spawnSync } from "node:child_process";
import { delimiter, join } from "node:path";
import { buildEtcd, Unreachable } from "./etcd-programs.ts";

/**
 * `ETCD_BIN`, or the first etcd in PATH that is 3.5 or newer. With `QUORATE_BUILD_ETCD=1`, Go builds etcd 3.7.5, which
 * takes minutes the first time on two cores. Without Go's registry it falls back to the former. `undefined` if there is
 * none.
 */
export function realEtcd(): string | undefined {
  const { ETCD_BIN: given, PATH = "", QUORATE_BUILD_ETCD: build } = process.env;
  try {
    if (build === "1") return buildEtcd();
  } catch (error) {
    if (!(error instanceof Unreachable)) throw error;
  }
  const found = given === undefined ? PATH.split(delimiter).map((dir) => join(dir, "etcd")) : [given];
  return found.find((binary) => {
    const { stdout } = spawnSync(binary, ["--version"], { encoding: "utf8" });
    const [, major = 0, minor = 0] = /etcd Version: (\d+)\.(\d+)/.exec(stdout ?? "") ?? [];
    return Number(major) === 3 && Number(minor) >= 5;
  });
}
