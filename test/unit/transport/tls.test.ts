/** TLS with real sockets: which connections are accepted, how others are rejected, and certificate rotation. */
import { once } from "node:events";
import fs, { appendFileSync, copyFileSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { connect as http2Connect } from "node:http2";
import { request } from "node:https";
import { syncBuiltinESMExports } from "node:module";
import { createServer, type Socket, connect as tcpConnect } from "node:net";
import nodeTls, { createServer as createTlsServer, TLSSocket, connect as tlsConnect } from "node:tls";
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { type Logger, silent } from "../../../src/platform/log.ts";
import { NodeClock } from "../../../src/platform/node/clock.ts";
import { sendResponse, textResponse } from "../../../src/transport/http-exchange.ts";
import type { Connection, Listener, ListenOptions } from "../../../src/transport/network.ts";
import { CertificateFiles, Tls, type TlsFiles } from "../../../src/transport/node/tls.ts";
import { WebSocketNetwork } from "../../../src/transport/node/websocket.ts";
import {
  CertificateFolder,
  EXPIRED_DAYS,
  type IssueOptions,
  issue,
  secureNetwork,
} from "../../support/certificates.ts";
import { failure } from "../../support/failure.ts";
import { listen } from "../../support/listen.ts";
import { networkSuite } from "../conformance/network.ts";

let certs: CertificateFolder;
let foreign: CertificateFolder;
let expired: CertificateFolder;
beforeAll(async () => {
  [certs, foreign, expired] = await Promise.all([
    CertificateFolder.make(),
    CertificateFolder.make(),
    CertificateFolder.make(),
  ]);
  // Use the same certificate authority.
  for (const file of ["ca.crt", "ca.key"]) copyFileSync(`${certs.dir}/${file}`, `${expired.dir}/${file}`);
  await expired.renew(EXPIRED_DAYS);
});
afterAll(() => {
  for (const folder of [certs, foreign, expired]) folder.remove();
});

networkSuite("WebSocketNetwork with TLS", (options) => {
  const network = secureNetwork(certs.member, silent, options);
  return { listening: network, dialling: network, url: "wss://127.0.0.1:0" };
});

interface Served {
  readonly listener: Listener;
  readonly port: number;
  /** Level, message and reason of each line. */
  readonly logs: string[];
  readonly connections: Connection[];
}

const BOTH = ["serverAuth", "clientAuth"] as const;
const LIMITS = { maxFrameBytes: 1 << 20, timeoutMs: 5_000 };

async function serve(
  files: TlsFiles | undefined,
  { handshakeMs, ...options }: Partial<ListenOptions> & { readonly handshakeMs?: number } = {},
): Promise<Served> {
  const logs: string[] = [];
  const connections: Connection[] = [];
  const note =
    (level: string) =>
    (fields: object, message: string): void =>
      void logs.push(`${level} ${message}: ${(fields as { reason?: string }).reason ?? ""}`);
  const log: Logger = { debug: note("debug"), info: note("info"), warn: note("warn"), error: note("error") };
  const network = files === undefined ? new WebSocketNetwork({ log }) : secureNetwork(files, log, { handshakeMs });
  const listener = await network.listen({
    url: files === undefined ? "ws://127.0.0.1:0" : "wss://127.0.0.1:0",
    maxFrameBytes: 1 << 20,
    allowedOrigins: [],
    onConnection: (connection) => connections.push(connection),
    onRequest: (exchange) => {
      exchange.onEnd = () => sendResponse(exchange, textResponse(200, `HTTP/${exchange.request.version}`));
    },
    ...options,
  });
  onTestFinished(() => listener.close());
  return { listener, logs, connections, port: Number(new URL(listener.url).port) };
}

const context = (files: TlsFiles) => new CertificateFiles(files, silent).current;

test("HTTP/1.1, HTTP/2 and WebSockets share the port", async () => {
  const { listener, port } = await serve(certs.member);
  const pem = context(certs.client).pem;
  const response = await new Promise<string>((resolve, reject) => {
    request({ host: "127.0.0.1", port, ...pem, agent: false }, (response) => {
      response.setEncoding("utf8").on("data", resolve);
    })
      .on("error", reject)
      .end();
  });
  expect(response).toBe("HTTP/1.1");
  const session = http2Connect(`https://127.0.0.1:${port}`, pem);
  onTestFinished(() => void session.destroy());
  const over2 = await new Promise<string>((resolve, reject) => {
    session.on("error", reject);
    session.request({ ":path": "/" }).setEncoding("utf8").on("data", resolve).on("error", reject);
  });
  expect(over2).toBe("HTTP/2");
  await secureNetwork(certs.client).dial(listener.url, LIMITS);
});

describe("a rejected client learns why, and the log has one line", () => {
  test.each<[string, () => { dials: WebSocketNetwork; hears: string; logs: string }]>([
    [
      "without a certificate",
      () => ({
        dials: secureNetwork({ trustedCaFile: certs.client.trustedCaFile }),
        hears: "a certificate is required",
        logs: "warn rejected a connection: a certificate is required",
      }),
    ],
    [
      "with the certificate of another authority",
      () => ({
        dials: secureNetwork({ ...foreign.client, trustedCaFile: certs.client.trustedCaFile }),
        hears: "the certificate is not signed by a trusted CA",
        logs: "warn rejected a connection: the certificate is not signed by a trusted CA",
      }),
    ],
    [
      "with an expired certificate",
      () => ({
        dials: secureNetwork(expired.client),
        hears: "the certificate has expired",
        logs: "warn rejected a connection: the certificate has expired",
      }),
    ],
  ])("%s", async (_, plan) => {
    const { listener, logs, connections } = await serve(certs.member);
    const { dials, hears, logs: line } = plan();
    const error = await failure(dials.dial(listener.url, LIMITS));
    expect(error).toMatchObject({ code: "TLS_FAILED", outcome: "rejected" });
    expect(error.message).toBe(`quorate: TLS handshake failed with ${listener.url}: ${hears}`);
    await failure(dials.dial(listener.url, LIMITS));
    expect(logs.filter((each) => !each.startsWith("debug"))).toEqual([line]);
    expect(connections).toEqual([]);
  });

  test("clients that keep retrying cause one log line per reason", async () => {
    const { listener, logs } = await serve(certs.member);
    const dials = [
      () => secureNetwork({ trustedCaFile: certs.client.trustedCaFile }).dial(listener.url, LIMITS),
      () => new WebSocketNetwork().dial(listener.url.replace("wss", "ws"), LIMITS),
    ];
    for (let i = 0; i < 6; i++) await failure(dials[i % 2]!());
    expect(logs.filter((line) => line.startsWith("warn"))).toHaveLength(2);
  });

  test("in plaintext at a TLS port", async () => {
    const { listener, logs, port } = await serve(certs.member);
    const url = listener.url.replace("wss", "ws");
    const error = await failure(new WebSocketNetwork().dial(url, LIMITS));
    expect(error).toMatchObject({ code: "TLS_FAILED", message: expect.stringContaining("this port requires TLS") });
    expect(logs).toEqual(["warn rejected a connection: this port requires TLS"]);
    // A gRPC client gets the reason too, if it reads it.
    const socket = tcpConnect(port, "127.0.0.1").setEncoding("latin1");
    socket.write("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0");
    let heard = "";
    for await (const chunk of socket) heard += chunk;
    expect(heard).toContain("TLS_FAILED: this port requires TLS");
  });

  test("with TLS at a plaintext port", async () => {
    const { listener, logs } = await serve(undefined);
    const error = await failure(secureNetwork(certs.client).dial(listener.url.replace("ws", "wss"), LIMITS));
    expect(error).toMatchObject({
      code: "TLS_FAILED",
      message: expect.stringContaining("the server does not use TLS"),
    });
    expect(logs).toEqual(["warn rejected a connection: this port does not use TLS"]);
  });

  test.each([
    ["throws", () => JSON.parse("")],
    ["returns null", () => null],
  ])("with a certificate for which Node.js %s", async (_, read) => {
    const { listener, port, logs } = await serve(certs.member);
    const { getPeerCertificate } = TLSSocket.prototype;
    const reading = vi.spyOn(TLSSocket.prototype, "getPeerCertificate");
    onTestFinished(() => reading.mockRestore());
    reading.mockImplementation(function (this: TLSSocket, isDetailed) {
      return this.remotePort !== port ? read() : getPeerCertificate.call(this, isDetailed);
    });
    const reason = "the certificate cannot be read";
    const unknown = secureNetwork({ ...foreign.client, trustedCaFile: certs.client.trustedCaFile });
    // Only a verified certificate is read.
    const readingX509 = vi.spyOn(TLSSocket.prototype, "getPeerX509Certificate");
    onTestFinished(() => readingX509.mockRestore());
    expect((await failure(unknown.dial(listener.url, LIMITS))).message).toContain("not signed by a trusted CA");
    expect(readingX509).not.toHaveBeenCalled();
    const session = http2Connect(`https://127.0.0.1:${port}`, context(certs.client).pem);
    onTestFinished(() => void session.destroy());
    const [body] = await once(session.request({ ":path": "/" }), "data");
    expect(String(body)).toContain(reason);
    expect(logs[1]).toBe(`warn rejected a connection: ${reason}`);
  });

  test("with a client certificate at the peer port", async () => {
    const { listener, logs } = await serve(certs.member, { isForPeers: true });
    await secureNetwork(certs.member).dial(listener.url, LIMITS);
    const error = await failure(secureNetwork(certs.client).dial(listener.url, LIMITS));
    expect(error.message).toContain("this is a client certificate, not a peer certificate");
    expect(logs).toEqual([expect.stringMatching(/^warn .* not a peer certificate: .* lacks serverAuth$/)]);
  });

  test("with a certificate without an extended key usage at the peer port, although it is good for clients", async () => {
    const network = secureNetwork(await issue(certs, "CN=n2"));
    await network.dial((await serve(certs.member)).listener.url, LIMITS);
    const error = await failure(network.dial((await serve(certs.member, { isForPeers: true })).listener.url, LIMITS));
    expect(error.message).toContain("has no extended key usage: a peer certificate needs serverAuth and clientAuth");
  });
});

test("an HTTP/2 connection closes at its first corrupt record, not after a minute of silence", async () => {
  const { port } = await serve(certs.member);
  const between = createServer((client) => {
    const server = tcpConnect(port, "127.0.0.1");
    for (const socket of [client, server]) socket.on("error", () => {});
    client.pipe(server).pipe(client, { end: false });
    client.once("close", () => server.destroy());
    server.once("close", () => between.emit("server closed"));
    between.once("break", () => server.write(Uint8Array.of(0x17, 3, 3, 0, 20, ...new Uint8Array(20))));
  });
  const way = await listen(between);
  const session = http2Connect(`https://127.0.0.1:${way}`, context(certs.client).pem);
  session.on("error", () => {});
  onTestFinished(() => void session.destroy());
  await new Promise((resolve) => session.once("remoteSettings", resolve));
  const closed = new Promise((resolve) => between.once("server closed", resolve));
  between.emit("break");
  await closed;
}, 30_000);

test("clients that disconnect before their bytes are read do not keep a listener from closing", async () => {
  const { listener, port } = await serve(certs.member);
  const hello = await new Promise<Buffer>((resolve) => {
    const ear = createServer((socket) => socket.once("data", resolve).on("error", () => {}));
    void listen(ear).then((port) => {
      const socket = tlsConnect({ port, host: "127.0.0.1" });
      onTestFinished(() => void socket.destroy());
      socket.on("error", () => {});
    });
  });
  const dial = (): Socket => tcpConnect(port, "127.0.0.1").on("error", () => {});
  for (let i = 0; i < 4; i++) {
    // Some disconnect before their handshake, and some after its last message.
    const early = dial();
    early.once("connect", () => {
      early.write(hello);
      early.resetAndDestroy();
    });
    const late = dial();
    const secure = tlsConnect({ socket: late, host: "127.0.0.1", ...context(certs.client).pem });
    secure.on("error", () => {});
    await new Promise((resolve) => secure.once("secureConnect", resolve));
    await new Promise(setImmediate);
    late.resetAndDestroy();
  }
  await listener.close();
});

describe("handshakes that never complete", () => {
  /** The header of a 512-byte record, and its first few bytes. */
  const BEGINNING = Uint8Array.of(0x16, 3, 1, 2, 0, 1, 0, 1, 252, 3, 3);

  /** Resolves when the server has closed the connection. */
  function begin(port: number, goOn: (socket: Socket) => void): Promise<unknown> {
    const socket = tcpConnect({ port, host: "127.0.0.1", allowHalfOpen: true });
    onTestFinished(() => void socket.destroy());
    socket.on("error", () => {}).resume();
    socket.write(BEGINNING, () => goOn(socket));
    return new Promise((resolve) => socket.once("end", resolve).once("close", resolve));
  }

  test("time out, whether the other side is silent, gone, or sends byte by byte", async () => {
    const { port, logs } = await serve(certs.member, { handshakeMs: 200 });
    await Promise.all([
      begin(port, () => {}),
      begin(port, (socket) => socket.end()),
      begin(port, (socket) => {
        const drip = setInterval(() => socket.write(Uint8Array.of(1)), 20);
        socket.once("close", () => clearInterval(drip)).once("end", () => socket.destroy());
      }),
    ]);
    expect(logs.filter((line) => line.startsWith("warn")).sort()).toEqual([
      "warn rejected a connection: the TLS handshake timed out",
      "warn rejected a connection: the other side aborted the TLS handshake: it may not trust this certificate",
    ]);
  });

  test("are evicted for other clients, which may retry", async () => {
    const { listener, port } = await serve(certs.member, { reservedFds: Number.MAX_SAFE_INTEGER });
    for (let i = 0; i < 16; i++) {
      await new Promise<void>((resolve) => void begin(port, () => resolve()));
    }
    // A TLS client cannot read the reason.
    const error = await failure(secureNetwork(certs.client).dial(listener.url, LIMITS));
    expect(error).toMatchObject({ code: "UNAVAILABLE", outcome: "rejected" });
  });
});

describe("as in etcd", () => {
  test("a renegotiation is rejected", async () => {
    const { port } = await serve(certs.member);
    const socket = tlsConnect({ port, host: "127.0.0.1", maxVersion: "TLSv1.2", ...context(certs.client).pem });
    onTestFinished(() => void socket.destroy());
    await once(socket, "secureConnect");
    const result = await new Promise((resolve) => socket.on("error", resolve).resume().renegotiate({}, resolve));
    expect(result).toMatchObject({ code: "ERR_SSL_NO_RENEGOTIATION" });
  });

  test("a port exchanges keys with elliptic curves, also after new certificates were loaded", async () => {
    const own = await CertificateFolder.make();
    onTestFinished(() => own.remove());
    const { port } = await serve(own.member);
    const accepts = (ecdhCurve: string): Promise<boolean> => {
      const socket = tlsConnect({ port, host: "127.0.0.1", ecdhCurve, ...context(own.client).pem });
      onTestFinished(() => void socket.destroy());
      return new Promise((resolve) =>
        socket.on("secureConnect", () => resolve(true)).on("error", () => resolve(false)),
      );
    };
    // From 3.5 on, OpenSSL's own list of groups stays.
    const groups = ["X25519", "P-256", "P-384", ...(/^3\.[0-4]\./.test(process.versions.openssl) ? ["ffdhe2048"] : [])];
    const expected = groups.map((group) => group !== "ffdhe2048");
    expect(await Promise.all(groups.map(accepts))).toEqual(expected);
    await own.renew();
    expect(await Promise.all(groups.map(accepts))).toEqual(expected);
  });

  test("a client exchanges keys with elliptic curves", async () => {
    const dhe = { maxVersion: "TLSv1.2", ciphers: "kDHE", dhparam: "auto" } as const;
    const own = await issue(certs, "CN=n1", { usages: BOTH, key: "rsa" });
    const server = createTlsServer({ ...context(own).pem, ...dhe }, (socket) => socket.end());
    const url = `wss://127.0.0.1:${await listen(server)}`;
    expect(await failure(secureNetwork(certs.member).dial(url, LIMITS))).toMatchObject({ code: "TLS_FAILED" });
  });

  test("a session is not resumed after its certificate has expired", async () => {
    const { port, logs } = await serve(certs.member);
    const options = { port, host: "127.0.0.1", ...context(certs.client).pem };
    const first = tlsConnect(options).resume();
    onTestFinished(() => void first.destroy());
    const [session] = await once(first, "session");
    const now = vi.spyOn(NodeClock.prototype, "wallNow").mockReturnValue(Date.now() + 2 * 86_400_000);
    onTestFinished(() => now.mockRestore());
    const second = tlsConnect({ ...options, session });
    onTestFinished(() => void second.destroy());
    second.write("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n");
    expect([String(await once(second, "data")), second.isSessionReused()]).toEqual([
      expect.stringContaining(" 400 "),
      true,
    ]);
    expect(logs).toEqual(["warn rejected a connection: the certificate has expired"]);
  });

  test("the last of several common names is the user", async () => {
    const { listener, connections } = await serve(certs.member);
    await secureNetwork(await issue(certs, "DC=org, CN=Users, CN=app", { usages: BOTH })).dial(listener.url, LIMITS);
    expect(connections[0]!.certificateName).toBe("app");
  });
});

describe("a CA file with only an intermediate CA", () => {
  /** A member and a client of a new intermediate CA. Both trust only that CA. */
  async function below(options: IssueOptions = {}, name = "CN=cluster CA") {
    const ca = await issue(certs, name, { isCa: true, ...options });
    const [member, client] = await Promise.all(["CN=n1", "CN=app"].map((name) => issue(ca, name, { usages: BOTH })));
    return { ca, member: member!, client: client! };
  }
  /** Dials with a client that does not check the member. */
  const dial = (files: TlsFiles, { listener }: Served): Promise<Connection> => {
    const tls = new Tls({ dialling: new CertificateFiles(files, silent), verifies: false });
    return new WebSocketNetwork({ tls }).dial(listener.url, LIMITS);
  };

  test("trusts what that CA has signed, and neither its root nor its siblings", async () => {
    const [{ member, client }, sibling] = await Promise.all([below(), below({}, "CN=other CA")]);
    const served = await serve(member);
    await secureNetwork(client).dial(served.listener.url, LIMITS);
    for (const other of [certs.client, sibling.client]) {
      expect((await failure(dial(other, served))).message).toContain("not signed by a trusted CA");
    }
    expect((await failure(dial({}, served))).message).toContain("a certificate is required");
    const { listener } = await serve(certs.member);
    expect((await failure(secureNetwork(client).dial(listener.url, LIMITS))).message).toContain("not signed");
  });

  test("does not trust another CA of the same name, and says so", async () => {
    const [{ member }, { client }] = await Promise.all([below(), below()]);
    const served = await serve(member);
    expect((await failure(dial(client, served))).message).toContain("not signed by a trusted CA");
    expect(served.logs).toEqual(["warn rejected a connection: the certificate is not signed by a trusted CA"]);
  });

  test("keeps the extended key usage of that CA", async () => {
    const { member, client } = await below({ usages: ["serverAuth"] });
    const error = await failure(secureNetwork(client).dial((await serve(member)).listener.url, LIMITS));
    expect(error.message).toContain("is not for clients (extended key usage)");
  });

  test("trusts that CA only until it expires, on both sides", async () => {
    const { member, client } = await below();
    const [served, network] = [await serve(member), secureNetwork(client)];
    await network.dial(served.listener.url, LIMITS);
    const now = vi.spyOn(NodeClock.prototype, "wallNow").mockReturnValue(Date.now() + 2 * 86_400_000);
    onTestFinished(() => now.mockRestore());
    expect((await failure(dial(client, served))).message).toContain("its intermediate CA has expired");
    expect((await failure(network.dial(served.listener.url, LIMITS))).message).toContain(
      "its intermediate CA has expired",
    );
  });
});

test("a rejection of a certificate with the subject of its CA says so, on both sides", async () => {
  const ca = await issue(certs, "CN=store", { isCa: true });
  const [same, other] = [await issue(ca, "CN=store", { usages: BOTH }), await issue(ca, "CN=app", { usages: BOTH })];
  for (const [server, caller] of [
    [same, other],
    [other, same],
  ]) {
    const error = await failure(secureNetwork(caller!).dial((await serve(server)).listener.url, LIMITS));
    expect(error).toMatchObject({ code: "TLS_FAILED", message: expect.stringContaining("the same subject as its CA") });
  }
});

test("a rejection for a name constraint says so, on both sides", async () => {
  const ca = await issue(certs, "CN=cluster CA", { isCa: true, permittedDomain: "example.org" });
  const inside = await issue(ca, "CN=n1", { usages: BOTH, domain: "n1.example.org" });
  const outside = await issue(ca, "CN=app", { usages: BOTH, domain: "app.example.com" });
  for (const [server, caller] of [
    [inside, outside],
    [outside, inside],
  ]) {
    const error = await failure(secureNetwork(caller!).dial((await serve(server)).listener.url, LIMITS));
    expect(error).toMatchObject({ code: "TLS_FAILED", message: expect.stringContaining("name constraint") });
  }
});

describe("a client rejects a member", () => {
  test.each<[string, () => TlsFiles, () => TlsFiles, RegExp]>([
    ["of another authority", () => foreign.member, () => certs.client, /the server's certificate is not signed/],
    ["whose certificate has expired", () => expired.member, () => certs.client, /the server's certificate has expired/],
  ])("%s, and the member logs it at once", async (_, member, client, why) => {
    const { listener, logs } = await serve(member());
    const error = await failure(secureNetwork(client()).dial(listener.url, LIMITS));
    expect(error).toMatchObject({ code: "TLS_FAILED", outcome: "rejected" });
    expect(error.message).toMatch(why);
    const line =
      "warn rejected a connection: the other side aborted the TLS handshake: it may not trust this certificate";
    await vi.waitFor(() => expect(logs).toContain(line), 5_000);
  });

  test("whose certificate is for other names", async () => {
    const { port } = await serve(certs.member, { url: "wss://127.0.0.2:0" });
    const error = await failure(secureNetwork(certs.client).dial(`wss://127.0.0.2:${port}`, LIMITS));
    expect(error).toMatchObject({ code: "TLS_FAILED", message: expect.stringContaining("127.0.0.2") });
  });
});

describe("certificate rotation on disk", () => {
  /** The serial number of the certificate that new connections see. */
  async function shown(port: number, files: TlsFiles): Promise<string> {
    const socket: TLSSocket = tlsConnect({ port, host: "127.0.0.1", ...context(files).pem });
    onTestFinished(() => void socket.destroy());
    await new Promise((resolve, reject) => socket.once("secureConnect", resolve).once("error", reject));
    return socket.getPeerCertificate().serialNumber;
  }

  test("new connections get the new certificates, and open ones stay", async () => {
    const own = await CertificateFolder.make();
    onTestFinished(() => own.remove());
    const { listener, port, connections, logs } = await serve(own.member);
    const before = await shown(port, own.client);
    const network = secureNetwork(own.client);
    const open = await network.dial(listener.url, LIMITS);
    expect(await shown(port, own.client)).toBe(before);

    // Halfway through the rotation: the key does not match.
    const { keyFile } = own.member;
    writeFileSync(keyFile, context(own.client).pem.key!);
    expect(await shown(port, own.client)).toBe(before);
    expect(logs).toEqual([expect.stringContaining("the new certificates are invalid: keeping the previous ones")]);

    // A file that cannot even be accessed.
    rmSync(keyFile);
    symlinkSync(keyFile, keyFile);
    expect(await shown(port, own.client)).toBe(before);
    expect(logs).toHaveLength(2);
    rmSync(keyFile);

    await own.renew();
    expect(await shown(port, own.client)).not.toBe(before);
    await network.dial(listener.url, LIMITS);
    const heard = new Promise<Uint8Array>((resolve) => {
      connections[0]!.onFrame = (frame) => resolve(frame.slice());
    });
    open.send(Uint8Array.of(7));
    expect(await heard).toEqual(Uint8Array.of(7));
  });
});

test("a half-written CA file is not mistaken for a shorter list", async () => {
  const file = `${certs.dir}/both.crt`;
  const [first, second] = [certs, foreign].map(({ dir }) => readFileSync(`${dir}/ca.crt`, "latin1"));
  writeFileSync(file, first! + second!);
  const logs: string[] = [];
  const log: Logger = { ...silent, warn: (_, message) => void logs.push(message) };
  const credentials = new CertificateFiles({ trustedCaFile: file }, log);
  const before = credentials.current;
  writeFileSync(file, first! + second!.slice(0, 300));
  expect(credentials.current).toBe(before);
  expect(credentials.current).toBe(before);
  expect(logs).toEqual(["the new certificates are invalid: keeping the previous ones"]);
  writeFileSync(file, second! + first!);
  expect(credentials.current).not.toBe(before);
});

test("invalid certificates are parsed once, and not for each handshake", () => {
  const keyFile = `${certs.dir}/rotated.key`;
  copyFileSync(certs.member.keyFile, keyFile);
  const credentials = new CertificateFiles({ ...certs.member, keyFile }, silent);
  const before = credentials.current;
  copyFileSync(foreign.member.keyFile, keyFile);
  const parse = vi.spyOn(nodeTls, "createSecureContext");
  syncBuiltinESMExports();
  try {
    for (let i = 0; i < 3; i++) expect(credentials.current).toBe(before);
    expect(parse).toHaveBeenCalledOnce();
    copyFileSync(certs.member.keyFile, keyFile);
    appendFileSync(keyFile, "\n");
    expect(credentials.current).not.toBe(before);
  } finally {
    parse.mockRestore();
    syncBuiltinESMExports();
  }
});

test.each(["certFile", "keyFile", "trustedCaFile"] as const)("an empty %s replaces no good one", (name) => {
  const files = { ...certs.member, [name]: `${certs.dir}/emptied-${name}` };
  copyFileSync(certs.member[name], files[name]);
  const credentials = new CertificateFiles(files, silent);
  const before = credentials.current;
  fs.truncateSync(files[name]);
  expect(credentials.current).toBe(before);
  expect(() => new CertificateFiles(files, silent)).toThrow(/cannot use .*: no (key|certificate) in/);
});

test("retries files that could not be read, even if they are unchanged", () => {
  const file = `${certs.dir}/moved.crt`;
  copyFileSync(`${certs.dir}/ca.crt`, file);
  const credentials = new CertificateFiles({ trustedCaFile: file }, silent);
  const before = credentials.current;
  copyFileSync(`${foreign.dir}/ca.crt`, file);
  const read = vi.spyOn(fs, "readFileSync").mockImplementationOnce(() => {
    throw new Error("EMFILE: too many open files");
  });
  syncBuiltinESMExports();
  try {
    expect(credentials.current).toBe(before);
    expect(credentials.current).not.toBe(before);
  } finally {
    read.mockRestore();
    syncBuiltinESMExports();
  }
});

test("the error names the files that cannot be used", () => {
  const { certFile, keyFile } = certs.member;
  const other = certs.client.keyFile;
  expect(() => context({ certFile, keyFile: other })).toThrow(`${other} is not the key of ${certFile}`);
  expect(() => context({ certFile: "absent.crt", keyFile })).toThrow(/cannot read absent.crt/);
  expect(() => context({ trustedCaFile: keyFile })).toThrow(keyFile);
});
