import { expect, test } from "vitest";
import { inheritedOptions } from "../../../src/platform/node/worker-options.ts";

test.each<[string[], string, string]>([
  [["--require", "./metrics.cjs", "-r", "a", "--import=b", "--import", "c", "--loader", "d"], "", ""],
  [["--input-type=module", "-e", "run('--no-warnings')"], "--require ./metrics.cjs --use-openssl-ca", ""],
  [["--max_old_space_size=64"], "--dns-result-order ipv4first", "--dns-result-order=ipv4first --max-old-space-size=64"],
  [["--max-old-space-size-percentage", "12.5"], "", "--max-old-space-size-percentage=12.5"],
  [["--no-use-system-ca"], "--use-system-ca", "--use-system-ca --no-use-system-ca"],
  [["-r", "./.pnp.cjs"], "-r ./my.pnp.cjs --no-warnings", "--no-warnings --require=./.pnp.cjs"],
  [
    [],
    String.raw`--require "C:\\my app\\.pnp.cjs" --require "a b" --experimental-loader file:///app/.pnp.loader.mjs`,
    String.raw`--require="C:\\my app\\.pnp.cjs" --experimental-loader=file:///app/.pnp.loader.mjs`,
  ],
])("with the flags %j and NODE_OPTIONS %j, a thread gets %j", (execArgv, nodeOptions, inherited) => {
  expect(inheritedOptions(execArgv, nodeOptions)).toBe(inherited);
  // The member's thread starts the thread for passwords.
  expect(inheritedOptions([], inherited)).toBe(inherited);
});
