/**
 * Runs each configuration of docs/operations/proxies.md in its proxy. quorate's protocol and the etcd API must pass
 * through.
 */
import { spawn, spawnSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { connect as connectHttp2 } from "node:http2";
import { join } from "node:path";
import { expect, it, onTestFinished, vi } from "vitest";
import { connect } from "../../../src/index.ts";
import { CertificateFolder } from "../../support/certificates.ts";
import { temporaryDir } from "../../support/directory.ts";
import { openNode } from "../../support/node.ts";
import { ROOT } from "../../support/packages.ts";
import { freeBlock } from "../../support/ports.ts";
import { expectHeadersWithCreated, expectTrailersOnlyError } from "../../support/stream-headers.ts";

const has = (command: string, option: string): boolean =>
  spawnSync(command, [option], { stdio: "ignore" }).status === 0;

/** The guide's configuration in this language, adapted to a local member's port. */
function settings(language: string, member: number, changes: readonly (readonly [string, string])[]): string {
  const page = readFileSync(join(ROOT, "docs/operations/proxies.md"), "utf8");
  let text = new RegExp(`\`\`\`${language}\\n(.*?)\`\`\``, "s").exec(page)![1]!;
  text = text.replaceAll(/n\d\.example\.org:7400|127\.0\.0\.1:7400/g, `127.0.0.1:${member}`);
  for (const [is, wanted] of changes) {
    expect(text).toContain(is);
    text = text.replaceAll(is, wanted);
  }
  return text;
}

async function member(): Promise<number> {
  const port = await freeBlock(1);
  await openNode({ listenClientUrl: `ws://127.0.0.1:${port}`, advertiseClientUrl: "https://db.example.org" });
  return port;
}

/** In the foreground, until the test ends. */
function run(command: string, args: readonly string[]): void {
  const proxy = spawn(command, args, { stdio: "ignore" });
  const ended = new Promise((resolve) => proxy.once("close", resolve));
  onTestFinished(async () => {
    proxy.kill("SIGTERM");
    await ended;
  });
}

/** Clients watch over a WebSocket and over gRPC what one of them writes. A stream's headers arrive as they were sent. */
async function passes(url: string, tls?: CertificateFolder["client"]): Promise<void> {
  const options = { endpoints: [url], ...(tls === undefined ? {} : { tls }) };
  await using reader = await connect(options);
  // The proxy may still be starting.
  await vi.waitFor(() => reader.get("a"), { timeout: 30_000 });
  await using watch = reader.watch("a");
  await watch.opened();
  await using writer = await connect({ ...options, protocol: "etcd" });
  await using grpcWatch = writer.watch("a");
  await grpcWatch.opened();
  await writer.put("a", "1");
  for (const each of [watch, grpcWatch]) expect((await each.next()).value?.events[0]?.kv.text()).toBe("1");

  const session = connectHttp2(
    url,
    tls && { ca: readFileSync(tls.trustedCaFile), cert: readFileSync(tls.certFile), key: readFileSync(tls.keyFile) },
  );
  try {
    await expectHeadersWithCreated(session);
    await expectTrailersOnlyError(session);
  } finally {
    session.destroy();
  }
}

it.skipIf(!has("nginx", "-v"))("nginx (skipped without it)", async () => {
  const [port, behind, dir, certificates] = [
    await freeBlock(1),
    await member(),
    temporaryDir(),
    await CertificateFolder.make(),
  ];
  onTestFinished(() => certificates.remove());
  const server = settings("nginx", behind, [
    ["listen 443", `listen 127.0.0.1:${port}`],
    ["/etc/quorate/certs", join(certificates.dir, "m1")],
  ]);
  const places = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(
    (kind) => `${kind}_temp_path ${dir}/${kind};`,
  );
  const main = `daemon off; pid ${dir}/pid; error_log ${dir}/error.log; events {}`;
  writeFileSync(join(dir, "nginx.conf"), `${main} http { access_log off; ${places.join(" ")} ${server} }`);
  run("nginx", ["-p", dir, "-e", join(dir, "error.log"), "-c", join(dir, "nginx.conf")]);
  await passes(`https://127.0.0.1:${port}`, certificates.client);
});

it.skipIf(!has("haproxy", "-v"))("HAProxy (skipped without it)", async () => {
  const [port, behind, dir] = [await freeBlock(1), await member(), temporaryDir()];
  writeFileSync(join(dir, "haproxy.cfg"), settings("haproxy", behind, [["bind :7400", `bind 127.0.0.1:${port}`]]));
  run("haproxy", ["-db", "-f", join(dir, "haproxy.cfg")]);
  await passes(`http://127.0.0.1:${port}`);
});

it.skipIf(!has("envoy", "--version"))("Envoy (skipped without it)", async () => {
  const [port, behind, dir] = [await freeBlock(1), await member(), temporaryDir()];
  const changes = [
    ["address: 0.0.0.0, port_value: 7500", `address: 127.0.0.1, port_value: ${port}`],
    ["port_value: 7400", `port_value: ${behind}`],
  ] as const;
  writeFileSync(join(dir, "envoy.yaml"), settings("yaml", behind, changes));
  run("envoy", ["-c", join(dir, "envoy.yaml"), "--concurrency", "1", "--use-dynamic-base-id"]);
  await passes(`http://127.0.0.1:${port}`);
});
