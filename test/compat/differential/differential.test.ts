/**
 * Differential test of quorate against a real etcd (Debian's package etcd-server, or `ETCD_BIN`), with random programs:
 *
 *     npm run test:etcd -- [--operations 1000000] [--through grpc] [--seed N [--path P]]
 *
 * Without an etcd the test is skipped, or fails if `QUORATE_REQUIRE_ETCD=1` (CI). Intended differences are listed in
 * docs/reference/etcd-compatibility.md, and those between etcd versions in normalisers.ts.
 */

import { expect, test } from "vitest";
import { ERRORS } from "../../../src/base/errors.ts";
import { budget } from "../../support/budget.ts";
import { testSeed } from "../../support/seed.ts";
import { compareStores } from "./compare.ts";
import { Etcd, findEtcd } from "./etcd.ts";
import { NORMALISERS } from "./normalisers.ts";
import { Quorate } from "./quorate.ts";
import { QuorateViaEtcdApi } from "./quorate-etcd-api.ts";

/**
 * The entry points to quorate, and each one's share of the operations. Below the entry points, all run
 * the same code.
 */
const ENTRY_POINTS = {
  client: { start: () => Quorate.start(), share: 1 },
  grpc: { start: () => QuorateViaEtcdApi.start("grpc"), share: 0.1 },
  gateway: { start: () => QuorateViaEtcdApi.start("gateway"), share: 0.1 },
} as const;
const OPERATIONS = Number(process.env.QUORATE_ETCD_OPERATIONS ?? budget(2_000, 20_000));
const through = process.env.QUORATE_ETCD_THROUGH;
if (through !== undefined && !(through in ENTRY_POINTS))
  throw new RangeError(`--through ${Object.keys(ENTRY_POINTS).join(" or ")}`);
/** Each lane has its own etcd, so that their waits overlap. */
const LANES = budget(2, 6);
/** A long run reports its progress. */
const REPORT_EVERY = 50_000;
const path = process.env.QUORATE_ETCD_PATH;
const seed = testSeed();
const binary = findEtcd();
const needsEtcd = test.skipIf(binary === undefined && process.env.QUORATE_REQUIRE_ETCD !== "1");

/** Every error that programs can provoke. A run must hit all of them, and succeed with each kind of request. */
const REJECTIONS = [
  "COMPACTED",
  "DUPLICATE_KEY",
  "EMPTY_KEY",
  "FUTURE_REVISION",
  "KEY_NOT_FOUND",
  "LEASE_EXISTS",
  "LEASE_NOT_FOUND",
  "LEASE_PROVIDED",
  "LEASE_TTL_TOO_LARGE",
  "TOO_MANY_OPS",
  "VALUE_PROVIDED",
] as const;
const KINDS = [
  ...["range", "put", "deleteRange", "txn", "read-only txn", "compact"],
  ...["leaseGrant", "leaseRevoke", "leaseKeepAlive", "leaseTimeToLive", "leaseList"],
  ...["watch create", "watch cancel", "watch cancel, no response", "watch progress", "watch progress, no response"],
  ...["look, events", "look, compacted"],
  ...["mvcc: watcher range is empty", "mvcc: duplicate watch ID provided on the WatchStream"].map(
    (reason) => `watch create: ${reason}`,
  ),
  `watch create: ${ERRORS.COMPACTED.message}`,
];

for (const [way, { start, share }] of Object.entries(ENTRY_POINTS).filter(([name]) => (through ?? name) === name)) {
  const operations = through === undefined ? OPERATIONS * share : OPERATIONS;
  needsEtcd(
    `etcd answers ${operations} operations as quorate does by its ${way} (needs etcd: Debian's etcd-server, or ETCD_BIN) (seed ${seed})`,
    async () => {
      if (binary === undefined) throw new Error("QUORATE_REQUIRE_ETCD=1, and neither ETCD_BIN nor `etcd` runs");
      let version = "";
      const open = async () => {
        const etcd = await Etcd.start(binary);
        version = etcd.version;
        return {
          etcd,
          quorate: await start(),
          normalisers: NORMALISERS.filter((each) => each.appliesTo(etcd.version)),
        };
      };
      const begun = performance.now();
      let next = REPORT_EVERY;
      const onRound = (done: number): void => {
        if (done < next) return;
        next += REPORT_EVERY;
        console.log(`${done} operations, ${Math.round((done * 1_000) / (performance.now() - begun))} a second`);
      };
      const {
        operations: done,
        programs,
        responses: answers,
      } = await compareStores({
        open,
        seed,
        path,
        operations,
        lanes: LANES,
        onRound,
      });
      const counts = [...answers].sort(([, a], [, b]) => b - a).map(([name, count]) => `${count} ${name}`);
      console.log(
        `etcd ${version}, seed ${seed}, by ${way}: ${done} operations in ${programs} programs\n${counts.join("\n")}`,
      );
      if (path !== undefined) return;
      expect(done).toBeGreaterThanOrEqual(operations);
      // Only a long run hits all of them.
      if (operations < 20_000) return;
      expect([...answers.keys()]).toEqual(
        expect.arrayContaining([...KINDS, ...REJECTIONS.map((code) => ERRORS[code].message)]),
      );
    },
    // The timeout only catches hangs. A failing program starts a new etcd for each shrinking step.
    300_000 + 20 * operations,
  );
}
