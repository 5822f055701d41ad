/** How the tests install their own packages. */
import { afterEach, expect, test, vi } from "vitest";
import { ROOT, run } from "../../support/packages.ts";
import { installed } from "../../support/registry.ts";

afterEach(() => void vi.unstubAllEnvs());

test("only installers get NODE_EXTRA_CA_CERTS", async () => {
  vi.stubEnv("NODE_EXTRA_CA_CERTS", "proxy.pem");
  const program = `import "./vitest.config.ts";
    import { run } from "./test/support/packages.ts";
    const said = await run(".", "node", "-p", "process.env.NODE_EXTRA_CA_CERTS");
    console.log(String(process.env.NODE_EXTRA_CA_CERTS), said.trim());`;
  expect(await run(ROOT, process.execPath, "--input-type=module", "-e", program)).toBe("undefined proxy.pem\n");
});

test("a failed install skips its test, but fails a release with npm's error", async () => {
  vi.stubEnv("QUORATE_REQUIRE_INSTALLS", undefined);
  expect(await installed("./first-missing.tgz")).toBeUndefined();
  vi.stubEnv("QUORATE_REQUIRE_INSTALLS", "1");
  await expect(installed("./second-missing.tgz")).rejects.toThrow(/npm .*ENOENT/);
});
