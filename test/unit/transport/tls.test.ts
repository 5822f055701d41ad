/** TLS with real sockets: which connections are accepted, how others are rejected, and certificate rotation. */
import { constants } from "node:crypto";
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
import { MemoryBudget } from "../../../src/transport/memory-budget.ts";
import type { Connection, Listener, ListenOptions } from "../../../src/transport/network.ts";
import { CiphertextStream } from "../../../src/transport/node/ciphertext.ts";
import { CertificateFiles, Tls, type TlsFiles } from "../../../src/transport/node/tls.ts";
import { WebSocketNetwork } from "../../../src/transport/node/websocket.ts";
import { CertificateFolder, EXPIRED_DAYS, paddingCertificate, secureNetwork } from "../../support/certificates.ts";
import { failure } from "../../support/failure.ts";
import { listen } from "../../support/listen.ts";
import { HAS_LOOPBACK_RANGE } from "../../support/loopback.ts";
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
    const untrusted = secureNetwork({ ...foreign.client, trustedCaFile: certs.client.trustedCaFile });
    // An untrusted certificate is never read.
    const readingX509 = vi.spyOn(TLSSocket.prototype, "getPeerX509Certificate");
    onTestFinished(() => readingX509.mockRestore());
    expect((await failure(untrusted.dial(listener.url, LIMITS))).message).toContain("not signed by a trusted CA");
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
    expect(logs).toEqual(["warn rejected a connection: this is a client certificate, not a peer certificate"]);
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

  test("are closed above 32 KiB", async () => {
    const { port, logs } = await serve(certs.member);
    const { pem } = context(certs.client);
    const handshake = async (kib: number): Promise<void> => {
      const cert = pem.cert + (await paddingCertificate(kib));
      const socket = tlsConnect({ port, host: "127.0.0.1", ...pem, cert });
      socket.on("error", () => {}).resume();
      socket.write("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n");
      await new Promise((resolve) => socket.once("close", resolve));
    };
    await handshake(28);
    expect(logs).toEqual([]);
    await handshake(36);
    expect(logs).toEqual(["warn rejected a connection: the TLS handshake has more than 32768 bytes"]);
  });

  test("are charged for what TLS may keep of their bytes above 2 KiB, until the caller authenticates", async () => {
    const budget = new MemoryBudget(16 << 20, () => true);
    const { port, logs, connections } = await serve(certs.member, { budget });
    const { pem } = context(certs.client);
    /** Returns whether the upgrade succeeded. Names of protocols make the handshake long. */
    const upgrade = (kib: number): Promise<boolean> => {
      const ALPNProtocols = ["http/1.1", ...Array.from({ length: 4 * kib }, () => "x".repeat(255))];
      const socket = tlsConnect({ port, host: "127.0.0.1", ...pem, ALPNProtocols }).on("error", () => {});
      onTestFinished(() => void socket.destroy());
      const key = `Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: ${"A".repeat(22)}==`;
      socket.write(`GET / HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n${key}\r\n\r\n`);
      return new Promise((resolve) => socket.once("data", () => resolve(true)).once("close", () => resolve(false)));
    };
    expect(await upgrade(8)).toBe(true);
    expect(budget.bytes).toBeGreaterThan(48 * (6 << 10));
    connections[0]!.account!.authenticate();
    expect(budget.bytes).toBe(0);
    // Unauthenticated connections have 1 MiB.
    expect(await upgrade(24)).toBe(false);
    expect(logs).toEqual([expect.stringContaining("the memory budget for clients is exhausted")]);
    expect(budget.bytes).toBe(0);
  });

  test.runIf(HAS_LOOPBACK_RANGE)(
    "share one budget for their bytes above 8 KiB, which a failed one keeps for 5 s",
    async () => {
      const { port, logs } = await serve(certs.member);
      /** Returns whether the caller got a response. */
      const isServed = async ({ client }: CertificateFolder, kib: number, localAddress: string): Promise<boolean> => {
        const { pem } = context(client);
        const cert = pem.cert + (await paddingCertificate(kib));
        const plain = tcpConnect({ port, host: "127.0.0.1", localAddress });
        const socket = tlsConnect({ socket: plain, ...pem, cert, rejectUnauthorized: false });
        socket.on("error", () => {}).resume();
        socket.write("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n");
        await new Promise((resolve) => socket.once("close", resolve));
        return socket.bytesRead > 0;
      };
      const now = vi.spyOn(NodeClock.prototype, "now").mockReturnValue(0);
      onTestFinished(() => now.mockRestore());
      // A trusted chain returns its part at once.
      expect([await isServed(certs, 22, "127.0.0.2"), await isServed(certs, 22, "127.0.0.3")]).toEqual([true, true]);
      await isServed(foreign, 22, "127.0.0.4");
      await isServed(foreign, 22, "127.0.0.5");
      expect(logs).toEqual([
        "warn rejected a connection: the certificate is not signed by a trusted CA",
        "warn rejected a connection: too many TLS handshakes have more than 8192 bytes",
      ]);
      expect(await isServed(certs, 22, "127.0.0.6")).toBe(false);
      // A short chain, and an address from which a trusted certificate has come, need no budget.
      expect([await isServed(certs, 4, "127.0.0.7"), await isServed(certs, 22, "127.0.0.2")]).toEqual([true, true]);
      now.mockReturnValue(5_000);
      expect(await isServed(certs, 22, "127.0.0.6")).toBe(true);
    },
  );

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

/** Sends a frame. Returns the largest piece that TLS got of it. */
async function largestPiece(from: Connection, to: Connection): Promise<number> {
  const pushed = vi.spyOn(CiphertextStream.prototype, "push");
  const frame = Uint8Array.from({ length: 200_000 }, (_, i) => i % 251);
  const arrived = await new Promise<Uint8Array>((resolve) => {
    to.onFrame = resolve;
    from.send(frame);
  });
  const sizes = pushed.mock.calls.map(([chunk]) => chunk?.length ?? 0);
  pushed.mockRestore();
  expect(Buffer.compare(arrived, frame)).toBe(0);
  return Math.max(...sizes);
}

describe("the work of decrypting", () => {
  test("TLS gets small pieces on the peer port, until the other side is trusted", async () => {
    const served = await serve(certs.member, { isForPeers: true });
    const connection = await secureNetwork(certs.member).dial(served.listener.url, LIMITS);
    expect(served.connections[0]!.remote).toMatch(/^127\.0\.0\.1:[1-9]/);
    expect(await largestPiece(connection, served.connections[0]!)).toBe(2_048);
    served.connections[0]!.trust?.();
    expect(await largestPiece(connection, served.connections[0]!)).toBeGreaterThan(2_048);
  });

  test("TLS gets small pieces while authentication is enabled and the client is unauthenticated", async () => {
    let isAuthEnabled = false;
    const served = await serve(certs.member, { budget: new MemoryBudget(1 << 30, () => isAuthEnabled) });
    const connection = await secureNetwork(certs.client).dial(served.listener.url, LIMITS);
    expect(await largestPiece(connection, served.connections[0]!)).toBeGreaterThan(2_048);
    isAuthEnabled = true;
    await expect.poll(() => largestPiece(connection, served.connections[0]!), { timeout: 30_000 }).toBe(2_048);
    served.connections[0]!.account!.authenticate();
    expect(await largestPiece(connection, served.connections[0]!)).toBeGreaterThan(2_048);
  });

  test.each([false, true])("TLS gets no input while its output waits, unless trusted (%s)", async (isTrusted) => {
    const served = await serve(certs.member, { isForPeers: true });
    const network = secureNetwork(certs.member);
    const secured = vi.spyOn(CiphertextStream.prototype, "lendTo");
    onTestFinished(() => secured.mockRestore());
    const caller = await network.dial(served.listener.url, { ...LIMITS, untrustedBytes: 1 << 30 });
    caller.trust?.();
    // The dialling side makes its stream first.
    const [callerStream, portStream] = secured.mock.contexts as CiphertextStream[];
    const other = await network.dial(served.listener.url, LIMITS);
    const [toCaller, toOther] = served.connections as [Connection, Connection];
    callerStream!.plain.pause();
    // More than the buffers of the operating system take.
    for (let i = 0; i < 32; i++) toCaller.send(new Uint8Array(1 << 20));
    const frames: Uint8Array[] = [];
    toCaller.onFrame = (frame) => frames.push(frame);
    // The sockets of one address take turns, so a long frame of the other caller shows that this one has had its turns.
    const takeTurns = () => largestPiece(other, toOther);
    await expect.poll(() => portStream!.plain.writableLength, { timeout: 30_000 }).toBeGreaterThan(0);
    await takeTurns();
    if (isTrusted) toCaller.trust?.();
    caller.send(Uint8Array.of(1));
    if (!isTrusted) {
      await takeTurns();
      expect(frames).toEqual([]);
      callerStream!.plain.resume();
    }
    await expect.poll(() => frames, { timeout: 30_000 }).toEqual([Uint8Array.of(1)]);
  });

  test("a renegotiation is rejected", async () => {
    const { port } = await serve(certs.member);
    const socket = tlsConnect({ port, host: "127.0.0.1", maxVersion: "TLSv1.2", ...context(certs.client).pem });
    onTestFinished(() => void socket.destroy());
    await once(socket, "secureConnect");
    const result = await new Promise((resolve) => socket.on("error", resolve).resume().renegotiate({}, resolve));
    expect(result).toMatchObject({ code: "ERR_SSL_NO_RENEGOTIATION" });
  });

  // A system's openssl.cnf may exclude these groups too. `OPENSSL_CONF=/dev/null` tests OpenSSL's own default.
  test("a caller cannot choose a large finite-field group, also after new certificates were loaded", async () => {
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
    const accepted = () => Promise.all(["X25519", "P-256", "P-384", "ffdhe4096"].map(accepts));
    expect(await accepted()).toEqual([true, true, true, false]);
    await own.renew();
    expect(await accepted()).toEqual([true, true, true, false]);
  });
});

describe("a dialled address that may belong to anyone", () => {
  const UNTRUSTED = { ...LIMITS, untrustedBytes: 1 << 20 };

  test("may send 32 KiB in its handshake, which TLS gets in small pieces", async () => {
    const { pem } = context(certs.member);
    const pushed = vi.spyOn(CiphertextStream.prototype, "push");
    onTestFinished(() => pushed.mockRestore());
    const dial = async (kib: number): Promise<Connection> => {
      const certFile = `${certs.dir}/chain-${kib}.crt`;
      writeFileSync(certFile, pem.cert + (await paddingCertificate(kib)));
      const { listener } = await serve({ ...certs.member, certFile });
      return secureNetwork(certs.member).dial(listener.url, UNTRUSTED);
    };
    expect(await failure(dial(36))).toMatchObject({
      code: "TLS_FAILED",
      message: expect.stringContaining("the TLS handshake has more than 32768 bytes"),
    });
    expect(Math.max(...pushed.mock.calls.map(([chunk]) => chunk?.length ?? 0))).toBe(2_048);
    (await dial(28)).close("done");
  });

  test("gets only 8 KiB for 5 s after a longer handshake has failed", async () => {
    const { pem } = context(foreign.member);
    const certFile = `${foreign.dir}/chain.crt`;
    writeFileSync(certFile, pem.cert + (await paddingCertificate(9)));
    const { listener } = await serve({ ...foreign.member, certFile });
    const network = secureNetwork(certs.member);
    const now = vi.spyOn(NodeClock.prototype, "now");
    onTestFinished(() => now.mockRestore());
    const reasonAt = async (ms: number): Promise<string> => {
      // The clock must run, or the throttle would rest for ever.
      now.mockImplementation(() => performance.now() + ms);
      return (await failure(network.dial(listener.url, UNTRUSTED))).message;
    };
    expect(await reasonAt(0)).toContain("not signed by a trusted CA");
    expect(await reasonAt(0)).toContain("more than 8192 bytes");
    expect(await reasonAt(5_000)).toContain("not signed by a trusted CA");
  });

  test("has no such limits after the handshake, and its reason for closing arrives", async () => {
    const { listener, connections } = await serve(certs.member);
    const connection = await secureNetwork(certs.member).dial(listener.url, UNTRUSTED);
    const sizes: number[] = [];
    connection.onFrame = ({ length }) => sizes.push(length);
    const closed = new Promise((resolve) => {
      connection.onClose = resolve;
    });
    connections[0]!.send(new Uint8Array(200_000));
    connections[0]!.close("done");
    expect([await closed, sizes]).toEqual(["done", [200_000]]);
  });

  test("fails like any other if its certificate is not trusted, or if nothing listens there", async () => {
    const { listener } = await serve(foreign.member);
    const dial = () => failure(secureNetwork(certs.member).dial(listener.url, UNTRUSTED));
    expect((await dial()).message).toContain("not signed by a trusted CA");
    await listener.close();
    expect((await dial()).message).toContain("ECONNREFUSED");
  });

  test("is offered no key exchange whose cost it could choose", async () => {
    const server = createServer();
    const port = await listen(server);
    const dialled = failure(secureNetwork(certs.member).dial(`wss://127.0.0.1:${port}`, UNTRUSTED));
    const [socket] = (await once(server, "connection")) as [Socket];
    const [hello] = (await once(socket, "data")) as [Buffer];
    socket.destroy();
    await dialled;
    // The list of cipher suites follows the session id (RFC 8446, section 4.1.2).
    const at = 44 + hello[43]!;
    const suites = Array.from({ length: hello.readUInt16BE(at) / 2 }, (_, i) => hello.readUInt16BE(at + 2 + 2 * i));
    const [ecdhe, dhe] = [0xc02f, 0x009e];
    expect([suites.includes(ecdhe), suites.includes(dhe)]).toEqual([true, false]);
  });

  test("cannot choose a large finite-field group in TLS 1.3", async () => {
    const server = createTlsServer({ ...context(certs.member).pem, ecdhCurve: "ffdhe4096" }, (socket) => socket.end());
    const url = `wss://127.0.0.1:${await listen(server)}`;
    expect(await failure(secureNetwork(certs.member).dial(url, UNTRUSTED))).toMatchObject({ code: "TLS_FAILED" });
  });

  test("cannot start a renegotiation, which would be a handshake without limits", async () => {
    const server = createTlsServer({ ...context(certs.member).pem, maxVersion: "TLSv1.2" });
    const dialled = failure(secureNetwork(certs.member).dial(`wss://127.0.0.1:${await listen(server)}`, UNTRUSTED));
    const [socket] = (await once(server, "secureConnection")) as [TLSSocket];
    await once(socket, "data");
    const result = await new Promise((resolve) => socket.on("error", resolve).renegotiate({}, resolve));
    socket.destroy();
    await dialled;
    expect(result).toMatchObject({ code: "ERR_SSL_NO_RENEGOTIATION" });
  });

  test("is read in small pieces until it is trusted, if its certificate is not verified", async () => {
    const { listener, connections } = await serve(certs.member);
    const tls = new Tls({ dialling: new CertificateFiles(certs.member, silent), verifies: false });
    const connection = await new WebSocketNetwork({ tls }).dial(listener.url, UNTRUSTED);
    expect(await largestPiece(connections[0]!, connection)).toBe(2_048);
    connection.trust?.();
    expect(await largestPiece(connections[0]!, connection)).toBeGreaterThan(2_048);
  });
});

test("neither side accepts compressed certificates, and a port still chooses the cipher", async () => {
  // Only some builds of OpenSSL can compress, so look at the options that reach it.
  const native = Object.getPrototypeOf(nodeTls.createSecureContext().context) as { setOptions(bits: number): void };
  const set = vi.spyOn(native, "setOptions");
  onTestFinished(() => set.mockRestore());
  await serve(certs.member);
  const options = set.mock.calls.map(([bits]) => BigInt(bits));
  expect(options.length).toBeGreaterThan(1);
  // SSL_OP_NO_TX_CERTIFICATE_COMPRESSION and SSL_OP_NO_RX_CERTIFICATE_COMPRESSION
  expect(options.map((bits) => bits >> 32n)).toEqual(options.map(() => 3n));
  expect(options.at(-1)! & BigInt(constants.SSL_OP_CIPHER_SERVER_PREFERENCE)).not.toBe(0n);
});

test("an empty write completes without reaching the stream below TLS", async () => {
  const lent = vi.spyOn(CiphertextStream.prototype, "lendTo");
  onTestFinished(() => lent.mockRestore());
  const { port } = await serve(certs.member);
  const client = tlsConnect({ port, host: "127.0.0.1", ...context(certs.client).pem });
  onTestFinished(() => void client.destroy());
  await expect.poll(() => lent.mock.calls.length, { timeout: 30_000 }).toBe(1);
  const [secure] = lent.mock.calls[0]!;
  const send = (...texts: string[]): Promise<unknown> => {
    secure.cork();
    const writes = texts.map((text) => new Promise((resolve) => secure.write(text, resolve)));
    secure.uncork();
    return Promise.all(writes);
  };
  await send("a");
  const written = vi.spyOn(CiphertextStream.prototype, "write");
  onTestFinished(() => written.mockRestore());
  await send("");
  await send("", "");
  expect(written).not.toHaveBeenCalled();
  await send("", "b");
  secure.end();
  expect((await client.setEncoding("utf8").toArray()).join("")).toBe("ab");
});

test("TLS gets no input once its shutdown has begun", async () => {
  const lent = vi.spyOn(CiphertextStream.prototype, "lendTo");
  onTestFinished(() => lent.mockRestore());
  const { port } = await serve(certs.member);
  const plain = tcpConnect({ port, host: "127.0.0.1", allowHalfOpen: true });
  const client = tlsConnect({ socket: plain, host: "127.0.0.1", ...context(certs.client).pem });
  onTestFinished(() => void client.destroy());
  await expect.poll(() => lent.mock.calls.length, { timeout: 30_000 }).toBe(1);
  const [secure] = lent.mock.calls[0]!;
  secure.end();
  await once(client.resume(), "end");
  client.end("G");
  await once(secure, "close");
  expect([client.bytesWritten, secure.bytesRead]).toEqual([1, 0]);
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

  test.each([undefined, 1 << 20])(
    "whose certificate is for other names (untrusted bytes: %s)",
    async (untrustedBytes) => {
      const { port } = await serve(certs.member, { url: "wss://127.0.0.2:0" });
      const error = await failure(
        secureNetwork(certs.client).dial(`wss://127.0.0.2:${port}`, { ...LIMITS, untrustedBytes }),
      );
      expect(error).toMatchObject({ code: "TLS_FAILED", message: expect.stringContaining("127.0.0.2") });
    },
  );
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
