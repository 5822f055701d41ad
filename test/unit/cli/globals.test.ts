import { resolve } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { connectionFlags, type Globals } from "../../../src/cli/globals.ts";
import { quoted } from "../../../src/platform/node/own-command.ts";

const GLOBALS: Globals = {
  endpoints: [],
  format: "simple",
  hex: false,
  dialTimeoutMs: 1,
  commandTimeoutMs: 1,
  tls: undefined,
  user: undefined,
  token: undefined,
};

test("the flags of a suggested command have absolute paths, and neither the password nor the token", () => {
  const flags = (given: Partial<Globals>): string => connectionFlags({ ...GLOBALS, ...given }).join(" ");
  expect(flags({})).toBe("");
  expect(flags({ user: { name: "ada", password: "secret" } })).toBe("--user ada");
  expect(flags({ token: "secret" })).toBe("--auth-jwt-token TOKEN");
  expect(flags({ tls: { trustedCaFile: "my ca.crt", insecureSkipVerify: true } })).toBe(
    `--cacert ${quoted(resolve("my ca.crt"))} --insecure-skip-tls-verify`,
  );
});

test("they do not override the credentials in the environment", () => {
  onTestFinished(() => void vi.unstubAllEnvs());
  vi.stubEnv("QUORATE_USER", "ada:secret");
  vi.stubEnv("QUORATE_AUTH_JWT_TOKEN", "secret");
  expect(connectionFlags({ ...GLOBALS, user: { name: "ada", password: "secret" } })).toEqual([]);
  expect(connectionFlags({ ...GLOBALS, token: "secret" })).toEqual([]);
  expect(connectionFlags({ ...GLOBALS, user: { name: "bob" } })).toEqual(["--user", "bob"]);
});
