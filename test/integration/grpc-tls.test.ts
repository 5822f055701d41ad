/** gRPC clients that fail the TLS requirements. They show only the call's status, so the reason must be in it. */
import { readFileSync } from "node:fs";
import { Etcd3 } from "etcd3";
import { afterAll, expect, test } from "vitest";
import { connect } from "../../src/index.ts";
import { CertificateFolder } from "../support/certificates.ts";
import { GrpcClient } from "../support/grpc-client.ts";
import { openNode } from "../support/node.ts";

const certs = await CertificateFolder.make();
afterAll(() => certs.remove());
const member = await openNode({ listenClientUrl: "wss://127.0.0.1:0", tls: certs.member }, afterAll);
const { host } = new URL(member.clientUrl!);

test("npm's etcd3 and quorate's client over gRPC report that a certificate is required", async () => {
  const rootCertificate = readFileSync(certs.client.trustedCaFile);
  const client = new Etcd3({
    hosts: `https://${host.replace("127.0.0.1", "localhost")}`,
    credentials: { rootCertificate },
  });
  await expect(client.get("a")).rejects.toThrow("a certificate is required");
  client.close();
  const { trustedCaFile } = certs.client;
  const own = await connect({ endpoints: [`https://${host}`], protocol: "etcd", tls: { trustedCaFile } });
  const error = {
    code: "TLS_FAILED",
    outcome: "rejected",
    message: expect.stringMatching(/a certificate is required$/),
  };
  await expect(own.put("a", "1")).rejects.toMatchObject(error);
  await own.close();
});

test("a plaintext client gets an error that TLS is required", async () => {
  using client = new GrpcClient(host);
  const call = client.call("/etcdserverpb.KV/Range", ["RangeRequest", "RangeResponse"]);
  await expect(call).rejects.toMatchObject({ code: 16, details: expect.stringMatching("this port requires TLS") });
});
