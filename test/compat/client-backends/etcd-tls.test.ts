/** The client against a real etcd that requires mutual TLS. */
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import type { Client } from "../../../src/client/client.ts";
import { type ConnectOptions, connect } from "../../../src/embed/connect.ts";
import type { ClientTls } from "../../../src/embed/tls.ts";
import { CertificateFolder, EXPIRED_DAYS } from "../../support/certificates.ts";
import { quorate } from "../../support/cli.ts";
import { EtcdCluster } from "../../support/etcd-cluster.ts";
import { realEtcd } from "../../support/real-etcd.ts";

const folders: CertificateFolder[] = [];
let cluster: EtcdCluster | undefined;
let endpoint = "";
let ours: ClientTls;

async function certificates(days?: number): Promise<CertificateFolder> {
  const folder = await CertificateFolder.make(days);
  folders.push(folder);
  return folder;
}

// With QUORATE_BUILD_ETCD, Go builds an etcd first.
beforeAll(async () => {
  const binary = realEtcd();
  if (binary === undefined) return;
  const { member, client } = await certificates();
  ours = client;
  cluster = await EtcdCluster.start(binary, 1, { tls: member });
  endpoint = `https://${cluster.endpoints[0]}`;
}, 900_000);
afterAll(async () => {
  await cluster?.[Symbol.asyncDispose]();
  for (const folder of folders) folder.remove();
});

const it = (name: string, run: () => Promise<void>): void =>
  test(name, async ({ skip }) => {
    if (cluster === undefined) return skip("needs etcd from 3.5 on, in PATH or as ETCD_BIN");
    await run();
  });

async function client(options: ConnectOptions): Promise<Client> {
  const made = await connect({ endpoints: endpoint, ...options });
  onTestFinished(() => made.close());
  return made;
}

const flagsOf = ({ trustedCaFile = "", certFile = "", keyFile = "" }: ClientTls): string[] => [
  ...["--endpoints", endpoint, "--cacert", trustedCaFile, "--cert", certFile, "--key", keyFile],
  ...["--dial-timeout", "30s", "--command-timeout", "30s"],
];

it("a client with certificates detects etcd, also without a URL scheme", async () => {
  const own = await client({ tls: ours });
  const bare = await client({ tls: ours, endpoints: endpoint.replace("https://", "") });
  await own.put("a", "1");
  expect((await bare.get("a")).kvs[0]?.text()).toBe("1");
  expect(await quorate(["get", "a", ...flagsOf(ours)])).toEqual({ code: 0, stdout: "a\n1\n", stderr: "" });
});

it("bad certificates fail with a one-line reason, whichever protocol is requested", async () => {
  const [other, expired] = [await certificates(), await certificates(EXPIRED_DAYS)];
  const { trustedCaFile } = ours;
  const foreign = { ...ours, trustedCaFile: other.client.trustedCaFile };
  const cases: readonly (readonly [ClientTls, RegExp])[] = [
    [{ trustedCaFile }, /requires a trusted client certificate$/],
    [{ ...other.client, trustedCaFile }, /requires a trusted client certificate$/],
    // etcd 3.5.1 gives one reason for all three.
    [
      { ...expired.client, trustedCaFile },
      /(the client's certificate has expired|requires a trusted client certificate)$/,
    ],
    [foreign, /the server's certificate is not signed by a trusted CA/],
  ];
  for (const [tls, why] of cases) {
    for (const protocol of [undefined, "etcd"] as const) {
      const stranger = await client({ tls, ...(protocol === undefined ? {} : { protocol }) });
      const error = await stranger.put("a", "2").catch((reason: unknown) => reason);
      expect(error).toBeInstanceOf(StoreError);
      expect(error).toMatchObject({ code: "TLS_FAILED", outcome: "rejected", message: expect.stringMatching(why) });
    }
  }
  const { code, stdout, stderr } = await quorate(["get", "a", ...flagsOf(foreign)]);
  expect([code, stdout, stderr.split("\n").length]).toEqual([1, "", 2]);
  expect(stderr).toMatch(
    /^Error: quorate: TLS handshake failed with https:.*: the server's certificate is not signed by a trusted CA/,
  );
});
