import { readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { quorate, startCluster, temporaryDir } from "../../support/cli.ts";

test("certs init creates each host's certificates, and renews them with the same CA", async () => {
  const dir = join(temporaryDir(), "certs");
  const made = await quorate(["certs", "init", dir, "--hosts", "n1.example.org+10.0.0.1,n2.example.org"]);
  expect(made).toMatchObject({ code: 0, stderr: "", stdout: expect.stringContaining("ca.key") });
  const files = ["n1.example.org/member", "n2.example.org/member", "client/client"];
  const read = (file: string): string => readFileSync(join(dir, file), "utf8");
  const before = files.map((file) => read(`${file}.crt`));
  const authority = read("ca.crt");
  for (const file of files) {
    expect(read(`${file.split("/")[0]}/ca.crt`)).toBe(authority);
    expect(statSync(join(dir, `${file}.key`)).mode & 0o777).toBe(0o600);
  }
  await quorate(["certs", "init", dir, "--hosts", "n1.example.org,n2.example.org"]);
  expect(read("ca.crt")).toBe(authority);
  for (const [i, file] of files.entries()) expect(read(`${file}.crt`)).not.toBe(before[i]);

  const wrong = await quorate(["certs", "init", dir, "--hosts", "https://n1"]);
  expect(wrong).toMatchObject({ code: 128, stderr: expect.stringContaining('"https://n1"') });
  const both = await quorate(["server", "--auto-tls", "--cert-file", join(dir, "n1.example.org/member.crt")]);
  expect(both).toMatchObject({ code: 128, stderr: expect.stringContaining("are mutually exclusive") });
});

test("cluster --tls stays encrypted after a restart without the flag, and commands need its certificates", async () => {
  const dir = temporaryDir();
  const client = join(dir, "certs", "client");
  const flags = ["--cacert", `${client}/ca.crt`, "--cert", `${client}/client.crt`, "--key", `${client}/client.key`];
  const { launcher, endpoints } = await startCluster(dir, "--nodes", "1", "--tls");
  expect(endpoints).toMatch(/^wss:/);
  await launcher.until(({ stderr }) => stderr.includes(`clients need these flags: ${flags.join(" ")}`));
  const at = ["--endpoints", endpoints.replace("wss://", "")];
  expect(await quorate(["put", "a", "1", ...at, ...flags])).toEqual({ code: 0, stdout: "OK\n", stderr: "" });
  const refused = await quorate(["get", "a", ...at, "--cacert", `${client}/ca.crt`]);
  expect(refused).toMatchObject({ code: 1, stderr: expect.stringContaining("a certificate is required") });
  const keyless = await quorate(["get", "a", ...at, ...flags.slice(0, 4)]);
  expect(keyless).toEqual({ code: 128, stdout: "", stderr: "Error: --cert needs its key: set --key\n" });
  launcher.kill("SIGTERM");
  await launcher.ended;

  await startCluster(dir);
  const env = {
    ETCDCTL_CACERT: `${client}/ca.crt`,
    ETCDCTL_CERT: `${client}/client.crt`,
    ETCDCTL_KEY: `${client}/client.key`,
    ETCDCTL_ENDPOINTS: endpoints.replace("wss:", "https:"),
  };
  expect(await quorate(["get", "a"], { env })).toEqual({ code: 0, stdout: "a\n1\n", stderr: "" });
});
