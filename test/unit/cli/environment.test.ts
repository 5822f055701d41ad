import type { Command } from "commander";
import { afterEach, expect, test, vi } from "vitest";
import { checkEtcdEnv, withEtcdCertAuth } from "../../../src/cli/environment.ts";
import { normalizeBooleanFlags } from "../../../src/cli/flags.ts";
import { connectionFlags, type Globals, globalsOf } from "../../../src/cli/globals.ts";
import { buildProgram } from "../../../src/cli/program.ts";

afterEach(() => void vi.unstubAllEnvs());

function stub(env: Readonly<Record<string, string>>): void {
  for (const [name, value] of Object.entries(env)) vi.stubEnv(name, value);
}

const server = async (): Promise<Command> => (await buildProgram(["server"])).commands[0]!;
const suffixOf = (flag: string): string => (flag === "dir" ? "data-dir" : flag).toUpperCase().replaceAll("-", "_");

/** A variable would repeat the first two at each start. The third exists to yield to variables. */
const ONE_TIME = ["skip-wait-for-peers", "launched", "default-dir"];

test("each setting of `quorate server` reads ETCD_*, and rather QUORATE_*", async () => {
  const flags = (await server()).options.map((option) => option.name());
  expect(flags).toEqual(expect.arrayContaining(["dir", "name", "json", ...ONE_TIME]));
  for (const prefix of ["ETCD", "QUORATE"]) {
    for (const flag of flags) vi.stubEnv(`${prefix}_${suffixOf(flag)}`, "1");
    expect((await server()).options.map(({ envVar }) => envVar)).toEqual(
      flags.map((flag) => (ONE_TIME.includes(flag) ? undefined : `${prefix}_${suffixOf(flag)}`)),
    );
  }
});

test.for([
  [{ ETCD_TRUSTED_CA_FILE: "ca" }, [], [undefined, false]],
  [{ ETCD_TRUSTED_CA_FILE: "ca", ETCD_CLIENT_CERT_AUTH: "false" }, [], [undefined, false]],
  [{ ETCD_CLIENT_CERT_AUTH: "false" }, ["--trusted-ca-file", "ca"], [undefined, false]],
  [{ ETCD_TRUSTED_CA_FILE: "ca", ETCD_CLIENT_CERT_AUTH: "true" }, [], [true, undefined]],
  [{ ETCD_TRUSTED_CA_FILE: "ca" }, ["--client-cert-auth"], [true, undefined]],
  [{ ETCD_TRUSTED_CA_FILE: "ca", QUORATE_COMMON_NAME_AUTH: "true" }, [], [undefined, true]],
  [{ ETCD_TRUSTED_CA_FILE: "ca", QUORATE_CLIENT_CERT_AUTH: "false" }, [], [false, undefined]],
  [{ QUORATE_TRUSTED_CA_FILE: "ca" }, [], [undefined, undefined]],
] as const)("a certificate's name logs in as on etcd: %j %j", async ([env, flags, expected]) => {
  stub(env);
  const command = (await server()).action(() => {});
  await command.parseAsync(flags, { from: "user" });
  const { clientCertAuth, commonNameAuth } = withEtcdCertAuth(command);
  expect([clientCertAuth, commonNameAuth]).toEqual(expected);
});

async function globalsWith(...flags: readonly string[]): Promise<Globals> {
  const program = await buildProgram(["version"]);
  let globals: Globals | undefined;
  program.commands[0]!.action((_, command) => void (globals = globalsOf(command)));
  await program.parseAsync(normalizeBooleanFlags(["version", ...flags], program.options), { from: "user" });
  return globals!;
}

test("each global flag with a value reads ETCDCTL_*, and rather QUORATE_*", async () => {
  const withValue = async () => (await buildProgram(["version"])).options.filter(({ required }) => required);
  const suffixes = (await withValue()).map((option) => suffixOf(option.name()));
  expect(suffixes).toContain("ENDPOINTS");
  for (const prefix of ["ETCDCTL", "QUORATE"]) {
    for (const suffix of suffixes) vi.stubEnv(`${prefix}_${suffix}`, "1");
    expect((await withValue()).map(({ envVar }) => envVar)).toEqual(suffixes.map((suffix) => `${prefix}_${suffix}`));
  }
});

test.each([
  ["hex", true, ({ hex }: Globals) => hex],
  ["insecure-skip-tls-verify", true, ({ tls }: Globals) => tls?.insecureSkipVerify === true],
  ["insecure-transport", false, ({ tls }: Globals) => tls !== undefined],
])("the switch --%s comes from its flag, else QUORATE_*, else ETCDCTL_*", async (flag, on, isOn) => {
  expect(isOn(await globalsWith())).toBe(false);
  vi.stubEnv(`ETCDCTL_${suffixOf(flag)}`, `${on}`);
  expect(isOn(await globalsWith())).toBe(true);
  expect(isOn(await globalsWith(`--${flag}=${!on}`))).toBe(false);
  vi.stubEnv(`QUORATE_${suffixOf(flag)}`, `${!on}`);
  expect(isOn(await globalsWith())).toBe(false);
  expect(isOn(await globalsWith(`--${flag}=${on}`))).toBe(true);
  vi.stubEnv(`QUORATE_${suffixOf(flag)}`, "no");
  await expect(globalsWith()).rejects.toThrow(`QUORATE_${suffixOf(flag)} must be true or false`);
});

test("a suggested command keeps the demand for TLS", async () => {
  expect(connectionFlags(await globalsWith("--insecure-transport=false"))).toEqual(["--insecure-transport=false"]);
});

test.each([
  ["ETCD_WAL_DIR", "/wal"],
  ["ETCD_CONFIG_FILE", "etcd.yml"],
  ["ETCD_FORCE_NEW_CLUSTER", "true"],
  ["ETCD_DISCOVERY_SRV", "example.org"],
  ["ETCD_PEER_CERT_ALLOWED_CN", "etcd"],
  ["ETCD_CLIENT_CRL_FILE", "revoked.crl"],
  ["ETCD_TLS_MIN_VERSION", "TLS1.3"],
  ["ETCD_TLS_MAX_VERSION", "TLS1.2"],
  ["ETCD_HOST_WHITELIST", "example.org"],
  ["ETCD_LOG_OUTPUTS", "stderr,etcd.log"],
  ["ETCD_LISTEN_METRICS_URLS", "http://127.0.0.1:2381"],
])("%s=%s is refused by name", (name, value) => {
  vi.stubEnv(name, value);
  expect(checkEtcdEnv).toThrow(name);
});

test("etcd's defaults, its tuning, and the variables of a Kubernetes Service are harmless", () => {
  stub({ ETCD_FORCE_NEW_CLUSTER: "false", ETCD_AUTH_TOKEN: "simple", ETCD_INITIAL_CLUSTER_STATE: "new" });
  stub({ ETCD_SNAPSHOT_COUNT: "10000", ETCD_LOGGER: "zap", ETCD_VERSION: "3.5.1" });
  stub({ ETCD_PORT: "tcp://127.0.0.1:1", ETCD_SERVICE_HOST: "127.0.0.1", ETCD_DISCOVERY_SERVICE_PORT: "1" });
  expect(checkEtcdEnv).not.toThrow();
});
