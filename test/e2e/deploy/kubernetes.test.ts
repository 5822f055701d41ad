/** `KUBE_APISERVER` is the path of Kubernetes's API server, which then stores its objects in quorate. */
import { spawn } from "node:child_process";
import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { request } from "node:https";
import { join } from "node:path";
import { json } from "node:stream/consumers";
import { expect, onTestFinished, test, vi } from "vitest";
import { temporaryDir } from "../../support/directory.ts";
import { openNode } from "../../support/node.ts";
import { freeBlock } from "../../support/ports.ts";

/** The server takes a while to start. */
const retried = <T>(call: () => Promise<T>): Promise<T> => vi.waitFor(call, { timeout: 100_000, interval: 100 });

test("Kubernetes accepts the manifest of examples/web-service", async ({ skip }) => {
  const { KUBE_APISERVER } = process.env;
  if (KUBE_APISERVER === undefined) return skip("needs KUBE_APISERVER");
  const dir = temporaryDir();
  const write = (name: string, text: string | Buffer): string => {
    writeFileSync(join(dir, name), text);
    return join(dir, name);
  };
  const store = await openNode();
  const port = await freeBlock(1);
  const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2_048 });
  const key = write("accounts.key", privateKey.export({ type: "pkcs1", format: "pem" }));
  const flags = [
    ...[`--etcd-servers=${store.clientUrl!.replace("ws:", "http:")}`, `--cert-dir=${dir}`, "--authorization-mode=RBAC"],
    ...["--bind-address=127.0.0.1", `--secure-port=${port}`, "--advertise-address=192.0.2.1"],
    ...["--endpoint-reconciler-type=none", `--token-auth-file=${write("tokens", "admin,admin,1,system:masters")}`],
    ...[`--service-account-key-file=${key}`, `--service-account-signing-key-file=${key}`],
    "--service-account-issuer=https://kubernetes.default.svc",
  ];
  const child = spawn(KUBE_APISERVER, flags, { stdio: "ignore", cwd: "/" });
  const exited = once(child, "exit");
  onTestFinished(async () => {
    child.kill("SIGKILL");
    await exited;
  });

  const admin = async (method: string, path: string, body: string) => {
    const ca = readFileSync(join(dir, "apiserver.crt"));
    const headers = { authorization: "Bearer admin", "content-type": "application/yaml" };
    const sent = request({ host: "127.0.0.1", port, method, path, headers, ca }).end(body);
    const [response] = await once(sent, "response");
    const result = await json(response);
    expect(response.statusCode, JSON.stringify(result)).toBeLessThan(300);
  };
  await retried(() => admin("GET", "/api/v1/namespaces/default", ""));
  const manifest = readFileSync("examples/web-service/kubernetes.yaml", "utf8");
  for (const object of manifest.split("\n---\n")) {
    const [, version, kind] = /^apiVersion: (.+)\nkind: (.+)$/m.exec(object)!;
    const path = `/${version === "v1" ? "api" : "apis"}/${version}/namespaces/default/${kind!.toLowerCase()}s`;
    await retried(() => admin("POST", `${path}?fieldValidation=Strict`, object));
  }
}, 300_000);
