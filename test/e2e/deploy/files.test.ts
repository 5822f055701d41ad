/**
 * Validates the files in `deploy`, and those of the example web service, with their standard tools. If a tool is missing, its test is skipped with a warning.
 */
import { spawnSync } from "node:child_process";
import { chmodSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { Node } from "../../../src/index.ts";
import { temporaryDir } from "../../support/directory.ts";

const EXAMPLE = "examples/web-service";
const UNITS = "deploy/systemd";

function has(tool: string): boolean {
  const found = spawnSync(tool, ["--version"]).status === 0;
  if (!found) console.warn(`a file in deploy is not checked: there is no ${tool}`);
  return found;
}

function accepts(tool: string, ...args: readonly string[]): void {
  const { status, stdout, stderr } = spawnSync(tool, args, { encoding: "utf8" });
  expect(`${stdout}${stderr}${status}`).toMatch(/0$/);
}

test.skipIf(!has("hadolint"))("hadolint accepts the Dockerfile", () => {
  accepts("hadolint", "deploy/Dockerfile", `${EXAMPLE}/Dockerfile`);
});

test.skipIf(!has("docker-compose"))("docker compose accepts the compose file", () => {
  accepts("docker-compose", "-f", "deploy/compose.yaml", "config", "--quiet");
  accepts("env", "QUORATE_SECRET=secret", "docker-compose", "-f", `${EXAMPLE}/compose.yaml`, "config", "--quiet");
});

test.skipIf(!has("kubernetes-validate"))("the manifests match the Kubernetes schemas", () => {
  const manifests = ["deploy/kubernetes/quorate.yaml", `${EXAMPLE}/kubernetes.yaml`, `${EXAMPLE}/statefulset.yaml`];
  accepts("kubernetes-validate", "--strict", "--quiet", ...manifests);
});

test.skipIf(!has("systemd-analyze"))("systemd accepts the units", () => {
  const dir = temporaryDir();
  // systemd-analyze checks that the executable exists.
  const program = join(dir, "quorate");
  writeFileSync(program, "#!/bin/sh\n");
  chmodSync(program, 0o755);
  const units = readdirSync(UNITS).map((name) => {
    const unit = join(dir, name);
    writeFileSync(unit, readFileSync(join(UNITS, name), "utf8").replace(/(?<==|exec )quorate /g, `${program} `));
    return unit;
  });
  accepts("systemd-analyze", "verify", ...units);
});

test("alerts and dashboard use only metrics that a member exports", async () => {
  const used = new Set<string>();
  for (const file of ["deploy/prometheus/alerts.yml", "deploy/grafana/quorate.json"]) {
    for (const [name] of readFileSync(file, "utf8").matchAll(/\b(?:etcd|quorate|process)_[a-z_]+[a-z]\b/g))
      used.add(name);
  }
  await using node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0" });
  const page = await (await fetch(`${node.clientUrl!.replace("ws", "http")}/metrics`)).text();
  expect([...used].filter((name) => !page.includes(`# HELP ${name.replace(/_bucket$/, "")} `))).toEqual([]);
  expect(used.size).toBeGreaterThan(15);
});
