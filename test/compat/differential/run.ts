/**
 * `npm run test:etcd -- [--operations N] [--through client|grpc|gateway] [--seed N [--path P]]`: runs only the
 * differential tests, at the given length.
 */
import { spawnSync } from "node:child_process";
import { fileURLToPath } from "node:url";
import { flags } from "../../../scripts/arguments.ts";

const root = fileURLToPath(new URL("../../..", import.meta.url));
const { values } = flags({
  options: {
    operations: { type: "string" },
    through: { type: "string" },
    seed: { type: "string" },
    path: { type: "string" },
  },
});
const given = {
  QUORATE_NIGHTLY: "1",
  QUORATE_ETCD_OPERATIONS: values.operations,
  QUORATE_ETCD_THROUGH: values.through,
  QUORATE_SEED: values.seed,
  QUORATE_ETCD_PATH: values.path,
};
const vitest = [
  "node_modules/vitest/vitest.mjs",
  "run",
  "test/compat/differential/differential.test.ts",
  "test/compat/differential/users.test.ts",
  "--reporter=verbose",
];
const { status } = spawnSync(process.execPath, vitest, {
  cwd: root,
  stdio: "inherit",
  env: { ...process.env, ...Object.fromEntries(Object.entries(given).filter(([, value]) => value !== undefined)) },
});
process.exit(status ?? 1);
