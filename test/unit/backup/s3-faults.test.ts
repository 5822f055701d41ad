/**
 * The S3 target and the real SDK, against a small server that fails on purpose. The target's clock is virtual.
 *
 * @module-tag slow
 */
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { Readable } from "node:stream";
import { buffer } from "node:stream/consumers";
import { expect, onTestFinished, test, vi } from "vitest";
import { s3Target } from "../../../src/platform/node/targets/s3.ts";
import { VirtualClock } from "../../../src/testing/virtual-clock.ts";
import { temporaryDir } from "../../support/directory.ts";

const { signal } = new AbortController();
const SMALL = randomBytes(100);
const TWO_PARTS = randomBytes((5 << 20) + 1);

interface Exchange {
  readonly kind: string;
  readonly request: IncomingMessage;
  readonly response: ServerResponse;
  /** Carries the request out, and returns a function that sends the response. */
  apply(): () => void;
}

function kindOf({ method, headers }: IncomingMessage, query: URLSearchParams): string {
  if (query.has("list-type")) return "list";
  if (query.has("uploads")) return "begin";
  if (query.has("partNumber")) return "part";
  if (method === "POST") return "complete";
  return headers["if-none-match"] === "*" ? "create" : method!.toLowerCase();
}

function fail(response: ServerResponse, status: number, code: string, message = code): void {
  response.writeHead(status).end(`<Error><Code>${code}</Code><Message>${message}</Message></Error>`);
}

/** A store of one object. `handle` gets each request. */
async function setUp(handle: (exchange: Exchange) => void) {
  let object: Buffer | undefined;
  let parts: Buffer[] | undefined;
  const server = createServer(async (request, response) => {
    const query = new URL(request.url!, "http://s3").searchParams;
    const kind = kindOf(request, query);
    const body = await buffer(request).catch(() => undefined);
    if (body === undefined) return;
    const apply = (): (() => void) => {
      let content: Buffer | string | undefined = "";
      if (kind === "create" && object !== undefined) return () => fail(response, 412, "PreconditionFailed");
      if (kind === "complete" && parts === undefined) return () => fail(response, 404, "NoSuchUpload");
      if (kind === "put" || kind === "create") object = body;
      else if (kind === "delete") object = undefined;
      else if (kind === "part") parts![Number(query.get("partNumber")) - 1] = body;
      else if (kind === "list") content = "<Result><Contents><Key>a/1</Key></Contents></Result>";
      else if (kind === "begin") [parts, content] = [[], "<Result><UploadId>1</UploadId></Result>"];
      else if (kind === "complete") [object, parts, content] = [Buffer.concat(parts!), undefined, "<Result></Result>"];
      else content = object;
      if (content === undefined) return () => fail(response, 404, "NoSuchKey");
      return () => response.writeHead(200, { "content-length": content.length, etag: '"1"' }).end(content);
    };
    handle({ kind, request, response, apply });
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => {
    vi.unstubAllEnvs();
    server.close().closeAllConnections();
  });
  const file = join(temporaryDir(), "credentials");
  const rotate = (key: string): void =>
    writeFileSync(file, `[default]\naws_access_key_id = ${key}\naws_secret_access_key = secret-${key}\n`);
  rotate("first-key");
  vi.stubEnv("AWS_SHARED_CREDENTIALS_FILE", file);
  for (const name of ["AWS_ACCESS_KEY_ID", "AWS_PROFILE"]) vi.stubEnv(name, undefined);
  const clock = new VirtualClock();
  const pass = (ms: number): void => {
    const end = clock.now() + ms;
    while ((clock.nextTime() ?? Infinity) <= end) clock.runNext();
    clock.advanceTo(end);
  };
  const endpoint = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const target = await s3Target({ bucket: "bucket", prefix: "", endpoint, region: "us-east-1" }, clock);
  const put = (bytes: Buffer): Promise<void> => target.put("a/1", Readable.from([bytes]), signal);
  const read = async (): Promise<Buffer> => buffer((await target.get("a/1", signal))!);
  return { target, clock, pass, rotate, put, read };
}

test.each(["create", "put", "begin", "part", "complete", "get", "list", "delete"])(
  "a request to %s whose response is lost is sent again within seconds",
  async (silent) => {
    let closed: Promise<unknown> | undefined;
    const { target, clock, pass, put, read } = await setUp(({ kind, response, apply }) => {
      const respond = apply();
      if (kind !== silent || closed !== undefined) return respond();
      closed = once(response, "close");
      pass(kind === "part" ? 6_300 : 1_001);
    });
    expect(await target.create("a/1", SMALL, signal)).toBe(silent !== "create");
    for (const bytes of [SMALL, TWO_PARTS]) {
      await put(bytes);
      expect((await read()).equals(bytes)).toBe(true);
    }
    expect(await target.list("a/", signal)).toEqual(["a/1"]);
    await target.delete("a/1", signal);
    expect(await target.get("a/1", signal)).toBeUndefined();
    await expect(closed).resolves.toEqual([]);
    expect(clock.nextTime()).toBeUndefined();
  },
);

test("a slow request still succeeds, although its copy is rejected", async () => {
  let respond: (() => void) | undefined;
  const { target, pass } = await setUp(({ response, apply }) => {
    if (respond === undefined) {
      respond = apply();
      return pass(1_001);
    }
    // The target closes this connection once it has read the rejection.
    response.socket!.once("end", respond);
    response.writeHead(409, { connection: "close", "content-length": 0 }).flushHeaders();
  });
  await expect(target.create("a/1", SMALL, signal)).resolves.toBe(true);
});

test("after a slow upload, the next one gets more time before it is copied", async () => {
  const waits: number[] = [];
  const { clock, pass, put } = await setUp(({ apply }) => {
    waits.push(clock.nextTime()! - clock.now());
    if (waits.length === 1) pass(3_000);
    apply()();
  });
  for (let i = 0; i < 2; i++) await put(TWO_PARTS.subarray(0, 2 << 20));
  expect(waits[1]).toBeGreaterThan(2 * waits[0]!);
});

test.each([true, false])("a download that stalls goes on, or fails. The store knows ranges: %s", async (hasRanges) => {
  const { target, pass } = await setUp(({ request, response }) => {
    const { range, "if-match": etag } = request.headers;
    if (range === undefined) response.writeHead(200, { "content-length": 6, etag: '"1"' }).write("abc");
    else if (!hasRanges || range !== "bytes=3-" || etag !== '"1"') response.end("abcdef");
    else response.writeHead(206, { "content-range": "bytes 3-5/6" }).end("def");
  });
  const chunks = (await target.get("a/1", signal))![Symbol.asyncIterator]();
  expect(`${(await chunks.next()).value}`).toBe("abc");
  const rest = chunks.next().then(({ value }) => value, String);
  await new Promise(setImmediate);
  pass(1_001);
  expect(`${await rest}`).toBe(hasRanges ? "def" : "Error: the download has stalled");
  await chunks.return!();
});

test.each([
  [403, "InvalidAccessKeyId"],
  [400, "ExpiredToken"],
])("after %i %s, the credentials are read again", async (status, code) => {
  let valid = "first-key";
  const { rotate, put, read } = await setUp(({ request, response, apply }) => {
    const key = /=([\w-]+)\//.exec(request.headers.authorization!)![1];
    if (key === valid) apply()();
    else fail(response, status, code, `${key} is wrong`);
  });
  await put(SMALL);
  valid = "second-key";
  await expect(read()).rejects.toThrow(`${code}: *** is wrong`);
  rotate(valid);
  await expect(read()).resolves.toEqual(SMALL);
});

test.each([
  [501, "NotImplemented", "BAD_CONFIG"],
  [400, "NotImplemented", "BAD_CONFIG"],
  [400, "RequestTimeTooLong", undefined],
  [403, "AccessDenied", undefined],
  [409, "ConditionalRequestConflict", undefined],
  [503, "ServiceUnavailable", undefined],
])("a conditional put that gets %i %s fails with the code %s", async (status, name, code) => {
  const { target } = await setUp(({ response }) => fail(response, status, name));
  const error = await target.create("a/1", SMALL, signal).catch((cause) => cause);
  expect(error.code).toBe(code);
  expect(error.message).toContain(code === undefined ? name : "If-None-Match");
});

test("each page of a listing is progress, also an empty one, but not the same one again", async () => {
  const tokens = ["1", "2", undefined, "1", "1"];
  const { target } = await setUp(({ response, apply }) => {
    const token = tokens.shift();
    if (token === undefined) return apply()();
    response.end(
      `<Result><IsTruncated>true</IsTruncated><NextContinuationToken>${token}</NextContinuationToken></Result>`,
    );
  });
  let pages = 0;
  expect(await target.list("a/", signal, () => pages++)).toEqual(["a/1"]);
  expect(pages).toBe(3);
  await expect(target.list("a/", signal)).rejects.toThrow("repeats a page");
});
