/** The option `env` of `Node.open`. */
import { expect, test } from "vitest";
import { buildProgram } from "../../../src/cli/program.ts";
import { IGNORED, READ, REFUSED, variablesOf, withEnvironment } from "../../../src/embed/environment.ts";
import { Node } from "../../../src/index.ts";
import { thrown } from "../../support/failure.ts";
import { processWarnings } from "../../support/warnings.ts";

test("each setting of `quorate server` is read, refused or ignored, and only one of these", async () => {
  const server = (await buildProgram(["server"])).commands.find((command) => command.name() === "server")!;
  const variables = [...server.options.flatMap(({ envVar }) => envVar ?? []), "QUORATE_SECRET"];
  const known = [...Object.keys(READ), ...REFUSED, ...IGNORED].map((flag) => variablesOf(flag)[0]);
  expect(known.toSorted()).toEqual(variables.toSorted());
});

test("a variable overrides its option, and leaves the others", () => {
  const env = {
    QUORATE_DIR: "/data",
    QUORATE_NAME: "web1",
    QUORATE_SECRET: "secret",
    QUORATE_INITIAL_CLUSTER_TOKEN: "token",
    QUORATE_LISTEN_CLIENT_URLS: "ws://a:1",
    QUORATE_LISTEN_PEER_URLS: "ws://a:2",
    QUORATE_ADVERTISE_CLIENT_URLS: "ws://b:1",
    QUORATE_INITIAL_ADVERTISE_PEER_URLS: "ws://b:2",
    QUORATE_DISCOVERY: "a:2, b:2",
    QUORATE_ZONE: "east",
    QUORATE_BACKUP_URL: "s3://bucket",
  };
  const given = { dir: "data", autopilot: { voters: 5 }, backup: { url: "file:backups", intervalMs: 9 }, thread: true };
  expect(withEnvironment({ ...given, env })).toEqual({
    dir: "/data",
    name: "web1",
    secret: "secret",
    clusterToken: "token",
    listenClientUrl: "ws://a:1",
    listenPeerUrl: "ws://a:2",
    advertiseClientUrl: "ws://b:1",
    advertisePeerUrl: "ws://b:2",
    autopilot: { voters: 5, discovery: "a:2, b:2", zone: "east" },
    backup: { url: "s3://bucket", intervalMs: 9 },
    thread: true,
  });
  expect(withEnvironment({ ...given, env: { QUORATE_ZONE: "" } })).toEqual(given);
  const named = withEnvironment({ autopilot: true, env: { QUORATE_DISCOVERY: "dns:web" } });
  expect(named.autopilot).toEqual({ discovery: "dns:web" });
});

test.each([
  { QUORATE_TRUSTED_CA_FILE: "ca.pem" },
  { QUORATE_UI: "off" },
  { QUORATE_LISTEN_PEER_URL: "ws://a:2" },
  { QUORATE_LISTEN_PEER_URLS: "" },
  { QUORATE_LISTEN_PEER_URLS: "ws://a:2,ws://b:2" },
  { QUORATE_BACKUP_URL: "" },
  { QUORATE_DISCOVERY: "dns:web" },
  { QUORATE_DIR: "a", QUORATE_DATA_DIR: "b" },
])("%j is refused by name", (env) => {
  const message = expect.stringContaining(Object.keys(env)[0]!);
  expect(thrown(() => withEnvironment({ env }))).toMatchObject({ code: "BAD_CONFIG", message });
});

test('a name without its "dns:" is refused as in the option, because it would lead to only one replica', async () => {
  const env = { QUORATE_DISCOVERY: "localhost", QUORATE_LISTEN_PEER_URLS: "ws://127.0.0.1:0" };
  const opened = Node.open({ autopilot: { bootstrap: "manual" }, env }).then((node) => node.close());
  await expect(opened).rejects.toMatchObject({ code: "BAD_CONFIG", message: expect.stringContaining("dns:HOST") });
});

test("a setting that only tunes causes a warning, and the variables of a Service named quorate do nothing", () => {
  const warnings = processWarnings();
  const services = ["QUORATE", "QUORATE_PEER"].flatMap((name) =>
    ["SERVICE_HOST", "SERVICE_PORT", "SERVICE_PORT_UI", "PORT", "PORT_7400_TCP_ADDR"].map((rest) => [
      `${name}_${rest}`,
      "1",
    ]),
  );
  expect(withEnvironment({ env: { ...Object.fromEntries(services), QUORATE_LOG_LEVEL: "info" } })).toEqual({});
  expect(warnings).toEqual([expect.stringContaining("ignores QUORATE_LOG_LEVEL.")]);
});
