/**
 * The targets on object stores and their real libraries, against small servers that fail on purpose. The targets' clock is virtual.
 *
 * @module-tag slow
 */
import { createHash, randomBytes } from "node:crypto";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { Readable } from "node:stream";
import { buffer } from "node:stream/consumers";
import { inspect } from "node:util";
import { gcpMetadata } from "google-auth-library";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { Catalog, isRefusedWrite } from "../../../src/backup/catalog.ts";
import { nodeWorld } from "../../../src/platform/node/world.ts";
import { temporaryDir } from "../../support/directory.ts";
import { listen } from "../../support/listen.ts";
import { type Exchange, pageOf, scriptedStore, VERSION } from "../../support/scripted-stores.ts";

const { signal } = new AbortController();
const SMALL = randomBytes(100);
const TWO_PARTS = randomBytes((5 << 20) + 1);
const KINDS = ["create", "put", "begin", "part", "complete", "get", "list", "delete"];

const failureOf = (call: Promise<unknown>): Promise<Error & { code?: string }> =>
  call.then(
    () => expect.fail("the call has succeeded"),
    (error) => error,
  );

/** Sends each kind of request. Returns the result of the create. */
async function useAll({ target, put, read }: Awaited<ReturnType<typeof scriptedStore>>): Promise<boolean> {
  const isCreated = await target.create("a/1", SMALL, signal);
  for (const bytes of [SMALL, TWO_PARTS]) {
    await put(bytes);
    expect((await read()).equals(bytes)).toBe(true);
  }
  expect(await target.list("a/", signal)).toEqual(["a/1"]);
  await target.delete("a/1", signal);
  expect(await target.get("a/1", signal)).toBeUndefined();
  return isCreated;
}

describe.each(["s3", "gs", "az"] as const)("%s:", (scheme) => {
  test.each(["", "{}", "<html><body>Welcome</body></html>"])("the response %j is no empty listing", async (body) => {
    const { target } = await scriptedStore(scheme, ({ response }) => response.end(body));
    await expect(target.list("a/", signal)).rejects.toThrow();
  });

  test.each(["ends", "breaks"])("a listing that %s within its body is sent again", async (how) => {
    const { headers, body } = pageOf(scheme, ["a/1", "a/2"]);
    const whole = String(body);
    let cut: string | undefined;
    const { target } = await scriptedStore(scheme, ({ response }) => {
      const sent = cut ?? whole;
      cut = undefined;
      const length = how === "ends" ? sent.length : whole.length;
      response.writeHead(200, { ...headers, "content-length": length, connection: "close" }).end(sent);
    });
    // The S3 SDK waits in real time before it retries a broken connection.
    const step = how === "ends" ? 1 : 40;
    for (let length = 0; length < whole.length; length += step) {
      const start = (cut = whole.slice(0, length));
      expect(await target.list("a/", signal).catch(String), start).toEqual(["a/1", "a/2"]);
    }
  });

  test.each([
    [403, "AccessDenied", true],
    [507, "StorageFull", true],
    [400, "BucketQuotaExceeded", true],
    [400, "RequestIsMalformed", false],
    [503, "Busy", false],
  ])("status %i (%s) is a refusal of writes: %s", async (status, code, expected) => {
    const { target, clock } = await scriptedStore(scheme, ({ fail }) => fail(status, code));
    const catalog = new Catalog({ ...nodeWorld({ dir: "." }), clock }, target);
    expect(isRefusedWrite(await failureOf(catalog.putText("a/1", "")))).toBe(expected);
  });

  const setUp = (handle: (exchange: Exchange) => void) => scriptedStore(scheme, handle);
  const kinds = KINDS.filter((kind) => scheme !== "az" || kind !== "begin");

  test.each(kinds)("a request to %s whose response is lost is sent again within seconds", async (silent) => {
    let closed: Promise<unknown> | undefined;
    const store = await setUp(({ kind, response, apply }) => {
      const respond = apply();
      if (kind !== silent || closed !== undefined) return respond();
      closed = once(response, "close");
      store.pass(kind === "part" ? 6_300 : 1_001);
    });
    expect(await useAll(store)).toBe(silent !== "create");
    await expect(closed).resolves.toEqual([]);
    expect(store.clock.nextTime()).toBeUndefined();
  });

  test.each(["a reset", 429, 500, 503])(
    "each request is retried after %s, and the create is then no win",
    async (fault) => {
      const failed = new Set<string>();
      const store = await setUp(({ kind, request, apply, fail }) => {
        const respond = apply();
        if (failed.has(kind)) return respond();
        failed.add(kind);
        if (typeof fault === "number") fail(fault, "Busy");
        else request.socket.resetAndDestroy();
      });
      expect(await useAll(store)).toBe(false);
      expect([...failed]).toEqual(expect.arrayContaining(kinds));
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

  test.each(kinds)("an abort during a request to %s ends the call, and closes its connection", async (silent) => {
    const call = new AbortController();
    let closed: Promise<unknown> | undefined;
    const { target, clock } = await setUp(({ kind, response, apply }) => {
      if (kind !== silent) return apply()();
      closed = once(response, "close");
      call.abort(new Error("given up"));
    });
    const calls = async (): Promise<void> => {
      await target.create("a/1", SMALL, call.signal);
      for (const bytes of [SMALL, TWO_PARTS]) await target.put("a/1", Readable.from([bytes]), call.signal);
      await target.list("a/", call.signal);
      await target.delete("a/1", call.signal);
      await target.get("a/1", call.signal);
    };
    await expect(calls()).rejects.toThrow("given up");
    await expect(closed).resolves.toEqual([]);
    expect(clock.nextTime()).toBeUndefined();
  });

  test("an upload whose source fails is cancelled, and the old object stays", async () => {
    const seen: string[] = [];
    const { target, put, read } = await setUp(({ kind, apply }) => {
      seen.push(kind);
      apply()();
    });
    async function* source(): AsyncGenerator<Uint8Array> {
      yield TWO_PARTS;
      throw new Error("no more");
    }
    await put(SMALL);
    await expect(target.put("a/1", source(), signal)).rejects.toThrow("no more");
    expect(seen).toEqual(scheme === "az" ? ["put", "part"] : ["put", "begin", "part", "cancel"]);
    expect(await read()).toEqual(SMALL);
  });

  /** The object is "abcdef", and the first response has only its half. `cut` breaks that connection. */
  async function halfDownloaded(hasRanges: boolean) {
    let cut = (): void => {};
    const { target, pass } = await setUp(({ request: { headers }, query, response }) => {
      const range = headers.range ?? headers["x-ms-range"];
      const isSameVersion = headers["if-match"] === VERSION.etag || query.get("ifGenerationMatch") === "1";
      const whole = { ...VERSION, "content-length": 6 };
      if (range === undefined) {
        cut = () => response.destroy();
        response.writeHead(200, whole).write("abc");
      } else if (!hasRanges || range !== "bytes=3-" || !isSameVersion) response.writeHead(200, whole).end("abcdef");
      else response.writeHead(206, { ...VERSION, "content-length": 3, "content-range": "bytes 3-5/6" }).end("def");
    });
    const chunks = (await target.get("a/1", signal))![Symbol.asyncIterator]();
    expect(`${(await chunks.next()).value}`).toBe("abc");
    const rest = chunks.next().then(({ value }) => `${value}`, String);
    await new Promise(setImmediate);
    return { rest: rest.finally(() => chunks.return!()), pass, cut };
  }

  test.each([true, false])(
    "a download that stalls goes on, or fails. The store knows ranges: %s",
    async (hasRanges) => {
      const { rest, pass } = await halfDownloaded(hasRanges);
      pass(1_001);
      expect(await rest).toBe(hasRanges ? "def" : "Error: the download has stalled");
    },
  );

  test("a download whose connection breaks goes on", async () => {
    const { rest, cut } = await halfDownloaded(true);
    cut();
    expect(await rest).toBe("def");
  });

  test.each(["get", "list"])("a response to %s that breaks before its first byte is fetched again", async (broken) => {
    let breaks = 0;
    const store = await setUp(({ kind, response, apply }) => {
      if (kind !== broken || breaks++ > 0) return apply()();
      response.writeHead(200, { ...VERSION, "content-length": SMALL.length }).flushHeaders();
      response.socket!.end();
    });
    expect(await useAll(store)).toBe(true);
    expect(breaks).toBeGreaterThan(1);
  });

  test("a download that always breaks before somebody reads it fails, and throws nothing else", async () => {
    let closed: Promise<unknown> | undefined;
    const { target } = await setUp(({ response }) => {
      closed = once(response.socket!, "close");
      response.writeHead(200, { ...VERSION, "content-length": 6 }).flushHeaders();
      response.socket!.end();
    });
    const chunks = await target.get("a/1", signal);
    await closed;
    await expect(buffer(chunks!)).rejects.toThrow("the download has broken");
  });

  test("an aborted download fails, and does not look like an empty object", async () => {
    const { target, put } = await setUp(({ apply }) => apply()());
    const call = new AbortController();
    await put(SMALL);
    const chunks = await target.get("a/1", call.signal);
    call.abort(new Error("given up"));
    await new Promise(setImmediate);
    await expect(buffer(chunks!)).rejects.toThrow("given up");
  });

  test("each page of a listing is progress, also an empty one, but not the same one again", async () => {
    const tokens = ["1", "2", undefined, "1", "1"];
    const asked: unknown[] = [];
    const { target } = await setUp(({ query, page }) => {
      asked.push(query.get("continuation-token") ?? query.get("pageToken") ?? query.get("marker"));
      const token = tokens.shift();
      page(token === undefined ? ["a/1"] : [], token);
    });
    let pages = 0;
    expect(await target.list("a/", signal, () => pages++)).toEqual(["a/1"]);
    expect([pages, asked]).toEqual([3, [null, "1", "2"]]);
    await expect(target.list("a/", signal)).rejects.toThrow("repeats a page");
  });

  test("a missing bucket is not an empty one", async () => {
    const code = { s3: "NoSuchBucket", gs: "The specified bucket does not exist.", az: "ContainerNotFound" }[scheme];
    const { target } = await setUp(({ fail }) => fail(404, code));
    await expect(target.get("a/1", signal)).rejects.toThrow(code);
    await expect(target.list("a/", signal)).rejects.toThrow(code);
    await expect(target.delete("a/1", signal)).rejects.toThrow(code);
  });
});

test.each([
  ["s3", 403, "InvalidAccessKeyId"],
  ["s3", 400, "ExpiredToken"],
  ["gs", 401, "HTTP 401"],
  ["gs", 403, "HTTP 403"],
] as const)("%s: after %i %s, the credentials are read again", async (scheme, status, code) => {
  let valid = "first-key";
  const { rotate, put, read } = await scriptedStore(scheme, ({ request, apply, fail }) => {
    const [key] = /\w+-key/.exec(request.headers.authorization!)!;
    if (key === valid) apply()();
    else fail(status, code, `${key} is wrong`);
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
  [403, "AccessDenied", "EROFS"],
  [409, "ConditionalRequestConflict", undefined],
  [503, "ServiceUnavailable", undefined],
])("s3: a conditional put that gets %i %s fails with the code %s", async (status, name, code) => {
  const { target } = await scriptedStore("s3", ({ fail }) => fail(status, name));
  const error = await failureOf(target.create("a/1", SMALL, signal));
  expect(error.code).toBe(code);
  expect(error.message).toContain(code === "BAD_CONFIG" ? "If-None-Match" : name);
});

describe("s3:", () => {
  const md5 = (bytes: Buffer, encoding: "hex" | "base64"): string => createHash("md5").update(bytes).digest(encoding);

  test("each upload has a Content-MD5, which Object Lock requires", async () => {
    const checked = new Set<string>();
    const store = await scriptedStore("s3", ({ kind, request, body, apply, fail }) => {
      if (!["create", "put", "part"].includes(kind)) return apply()();
      checked.add(kind);
      return request.headers["content-md5"] === md5(body, "base64") ? apply()() : fail(400, "InvalidRequest");
    });
    expect([await useAll(store), checked.size]).toEqual([true, 3]);
  });

  test("a create that meets a conflict is retried", async () => {
    let conflicts = 1;
    const { target } = await scriptedStore("s3", ({ apply, fail }) =>
      conflicts-- > 0 ? fail(409, "ConditionalRequestConflict") : apply()(),
    );
    expect(await target.create("a/1", SMALL, signal)).toBe(true);
  });

  test.each([
    ["as with SSE-KMS", true, 4],
    ["a digest", false, 3],
  ])("an upload completes although a part's copy is stored last, with a tag %s", async (_, isUnique, expected) => {
    const tags = new Map<string, string>();
    let parts = 0;
    let respondToFirst: () => void;
    const { put, pass } = await scriptedStore("s3", ({ kind, query, body, response, apply, fail }) => {
      const lacksTag = kind === "complete" && [...tags.values()].some((tag) => !`${body}`.includes(tag));
      if (kind !== "part") return lacksTag ? fail(400, "InvalidPart") : apply()();
      parts += 1;
      const tag = isUnique ? `tag-${parts}` : md5(body, "hex");
      tags.set(query.get("partNumber")!, tag);
      const respond = (): void => void response.writeHead(200, { etag: `"${tag}"` }).end();
      if (parts > 1) return parts === 2 ? respondToFirst() : respond();
      respondToFirst = respond;
      pass(6_300);
    });
    await put(TWO_PARTS);
    expect(parts).toBe(expected);
  });
});

test.each([
  [{ QUORATE_BACKUP_USE_PROXY: "yes" }, "must be true or false"],
  [{ QUORATE_BACKUP_USE_PROXY: "true", HTTPS_PROXY: "ada:hunter2@proxy" }, "needs an http: or https: URL"],
  [
    { QUORATE_BACKUP_USE_PROXY: "true", HTTPS_PROXY: "http://ada:hunter2%@127.0.0.1:1" },
    "needs an http: or https: URL",
  ],
])("the settings %j of a proxy get BAD_CONFIG", async (env, text) => {
  const error = await failureOf(scriptedStore("s3", () => {}, env));
  expect(error).toMatchObject({ code: "BAD_CONFIG", message: expect.stringContaining(text) });
  expect(inspect(error)).not.toContain("hunter2");
});

test("az: a listing that is cut off before its end is an error", async () => {
  const blobs = "<Blob><Name>a/1</Name><Properties /></Blob><Blob><Name>a/2</Name><Properties /></Blob>";
  const start = `<EnumerationResults ContainerName="bucket"><Blobs>${blobs}</Blobs>`;
  let body = "";
  const { target } = await scriptedStore("az", ({ response }) =>
    response.setHeader("content-type", "application/xml").end(body),
  );
  for (const { index } of start.matchAll(/>/g)) {
    body = start.slice(0, index + 1);
    await expect(target.list("a/", signal), body).rejects.toThrow();
  }
});

describe.each(["gs", "az"] as const)("%s:", (scheme) => {
  test.each([
    [408, 4, 100],
    [429, 4, 1_000],
    [503, 4, 100],
    [400, 1, 0],
  ])("status %i fails a call after %i requests, at least %i ms apart", async (status, expected, leastMs) => {
    let requests = 0;
    const { put, backoffs } = await scriptedStore(scheme, ({ fail }) => {
      requests++;
      fail(status, "TheCause");
    });
    await expect(put(SMALL)).rejects.toThrow("TheCause");
    expect(requests).toBe(expected);
    expect(Math.min(...backoffs)).toBeGreaterThanOrEqual(leastMs);
    // Otherwise the timeout of a call would hide the cause.
    expect(backoffs.reduce((sum, ms) => sum + ms, 0)).toBeLessThan(5_000);
  });

  test.each([202, 204, 302, 409])("a create that gets only status %i is neither won nor lost", async (status) => {
    const { target } = await scriptedStore(scheme, ({ response }) => response.writeHead(status).end());
    await expect(target.create("a/1", SMALL, signal)).rejects.toThrow();
  });

  test("the error for a missing bucket names it, and says what to do", async () => {
    const { target, put, read } = await scriptedStore(scheme, ({ fail }) =>
      fail(404, scheme === "az" ? "ContainerNotFound" : "Not Found"),
    );
    const advice = `the ${scheme === "az" ? "container" : "bucket"} "bucket" was not found: create it, or correct the URL`;
    for (const call of [read, () => put(SMALL), () => target.list("a/", signal)])
      await expect(call()).rejects.toThrow(advice);
  });

  test("the error for a refused overwrite names the retention policy", async () => {
    const { put } = await scriptedStore(scheme, ({ fail }) => {
      if (scheme === "az") fail(409, "BlobImmutableDueToPolicy");
      else fail(403, "retentionPolicyNotMet", "Object 'bucket/a/1' is subject to bucket's retention policy");
    });
    await expect(put(SMALL)).rejects.toThrow("a retention policy or a hold forbids to overwrite or delete objects");
  });
});

describe("gs:", () => {
  test.each([
    ["part", [0, 256 << 10, 300_000]],
    ["complete", [0, 1_000, 600_000]],
  ])("if a session keeps only some bytes of a request to %s, it gets the rest", async (short, amounts) => {
    const kept = [...amounts];
    const { put, read } = await scriptedStore("gs", ({ kind, body, apply }) =>
      apply(kind === short ? body.subarray(0, kept.shift()) : body)(),
    );
    const bytes = randomBytes(6 << 20);
    await put(bytes);
    expect(kept).toEqual([]);
    expect((await read()).equals(bytes)).toBe(true);
  });

  test.each(["part", "complete"])("an upload fails if its session never keeps a request to %s", async (short) => {
    const { target, put } = await scriptedStore("gs", ({ kind, body, apply }) =>
      apply(kind === short ? Buffer.alloc(0) : body)(),
    );
    await expect(put(TWO_PARTS)).rejects.toThrow("no progress");
    expect(await target.get("a/1", signal)).toBeUndefined();
  });

  test("at the rate limit, a create loses at once if the object exists, and is retried otherwise", async () => {
    let refusals = 1;
    const { target, backoffs } = await scriptedStore("gs", ({ kind, apply, fail }) =>
      kind === "create" && refusals-- > 0 ? fail(429, "rateLimitExceeded") : apply()(),
    );
    expect(await target.create("a/1", SMALL, signal)).toBe(true);
    refusals = Infinity;
    expect(await target.create("a/1", SMALL, signal)).toBe(false);
    expect(backoffs).toHaveLength(1);
  });

  test("a download uses the path that Google does not redirect", async () => {
    const { put, read } = await scriptedStore("gs", ({ kind, request, apply, fail }) =>
      kind === "get" && !request.url!.startsWith("/download/storage/") ? fail(303, "mediaDownloadRedirect") : apply()(),
    );
    await put(SMALL);
    expect(await read()).toEqual(SMALL);
  });

  test("a federated identity gets the scope to impersonate a service account", async () => {
    const google = createServer(async (request, response) => {
      const json = (body: object) => response.setHeader("content-type", "application/json").end(JSON.stringify(body));
      const scope = new URLSearchParams(`${await buffer(request)}`).get("scope");
      if (request.url === "/token") return json({ access_token: scope, token_type: "Bearer", expires_in: 3_600 });
      if (!request.headers.authorization!.includes("/auth/iam")) return response.writeHead(403).end();
      return json({ accessToken: "impersonated", expireTime: new Date(Date.now() + 3_600_000) });
    });
    const [endpoint, dir] = [`http://127.0.0.1:${await listen(google)}`, temporaryDir()];
    const credentials = {
      type: "impersonated_service_account",
      endpoint,
      service_account_impersonation_url: `${endpoint}/v1/projects/-/serviceAccounts/web:generateAccessToken`,
      source_credentials: {
        type: "external_account",
        audience: "test",
        token_url: `${endpoint}/token`,
        subject_token_type: "urn:ietf:params:oauth:token-type:jwt",
        credential_source: { file: join(dir, "token") },
      },
    };
    writeFileSync(join(dir, "token"), "a.b.c");
    writeFileSync(join(dir, "credentials.json"), JSON.stringify(credentials));
    const seen: unknown[] = [];
    const handle = ({ request, apply }: Exchange): void => {
      seen.push(request.headers.authorization);
      apply()();
    };
    await (await scriptedStore("gs", handle, { GOOGLE_APPLICATION_CREDENTIALS: join(dir, "credentials.json") })).put(
      SMALL,
    );
    expect(seen).toEqual(["Bearer impersonated"]);
  });

  test("an expired session is no missing bucket", async () => {
    const { put } = await scriptedStore("gs", ({ kind, apply, fail }) =>
      kind === "part" ? fail(404, "Not Found") : apply()(),
    );
    await expect(put(TWO_PARTS)).rejects.toThrow(/^HTTP 404/);
  });

  test("only the start of a long error is read", async () => {
    const { put } = await scriptedStore("gs", ({ response }) => response.writeHead(400).write("long ".repeat(20_000)));
    await expect(put(SMALL)).rejects.toThrow("HTTP 400: long long");
  });

  test("an error has neither the token nor the session of an upload", async () => {
    const { put } = await scriptedStore("gs", ({ kind, request, apply, fail }) =>
      kind === "part" ? fail(410, "gone", `${request.url} with ${request.headers.authorization}`) : apply()(),
    );
    const error = await failureOf(put(TWO_PARTS));
    expect(error.message).toContain("upload_id=*** with Bearer ***");
    expect(inspect(error, { depth: 9, showHidden: true })).not.toMatch(/session-1|first-key/);
  });

  test.each([
    ["No such object: bucket/a/1", ["get"]],
    ["Not Found", ["get", "list"]],
  ])("the message %j means a missing object after the requests %j", async (message, expected) => {
    const seen: string[] = [];
    const { target } = await scriptedStore("gs", ({ kind, response, page }) => {
      seen.push(kind);
      if (kind === "list") page([]);
      else response.writeHead(404).end(message);
    });
    expect(await target.get("a/1", signal)).toBeUndefined();
    expect(seen).toEqual(expected);
  });

  test("a metadata server that was late is found afterwards", async () => {
    const env = { METADATA_SERVER_DETECTION: "ping-only" };
    const { put, metadata } = await scriptedStore("gs", ({ apply }) => apply()(), env);
    // On Google's machines, the library would not ask.
    gcpMetadata.setGCPResidency(false);
    gcpMetadata.resetIsAvailableCache();
    metadata.state = "late";
    await expect(put(SMALL)).rejects.toThrow("Could not load the default credentials");
    metadata.state = "up";
    await put(SMALL);
  });

  test("a request for a token that hangs fails one call, and not the next", async () => {
    const { target, put, pass, metadata } = await scriptedStore("gs", ({ apply }) => apply()());
    const call = new AbortController();
    // On Google's machines, that request has no timeout.
    gcpMetadata.setGCPResidency(true);
    onTestFinished(() => gcpMetadata.setGCPResidency(false));
    metadata.state = "silent";
    metadata.onRequest = () => {
      metadata.state = "up";
      metadata.onRequest = () => {};
      pass(8_000);
      call.abort(new Error("no response"));
    };
    await expect(target.list("a/", call.signal)).rejects.toThrow("no response");
    await expect(target.list("a/", AbortSignal.timeout(60_000))).resolves.toEqual(["a/1"]);
    await put(SMALL);
  });

  test("the error about a malformed key file does not quote it", async () => {
    const { put } = await scriptedStore("gs", ({ apply }) => apply()());
    const file = join(temporaryDir(), "key.json");
    writeFileSync(file, '{ "private_key": hunter2 }');
    vi.stubEnv("GOOGLE_APPLICATION_CREDENTIALS", file);
    const { message } = await failureOf(put(SMALL));
    expect(message).toMatch(/GOOGLE_APPLICATION_CREDENTIALS.* not valid JSON/);
    expect(message).not.toContain("hunter2");
  });

  test("the error about a missing key file does not quote its name, which may be the key itself", async () => {
    const { put } = await scriptedStore("gs", ({ apply }) => apply()());
    vi.stubEnv("GOOGLE_APPLICATION_CREDENTIALS", JSON.stringify({ private_key: "hunter2/hunter2" }, null, 2));
    const { message } = await failureOf(put(SMALL));
    expect(message).not.toContain("hunter2");
    expect(message).toMatch(/GOOGLE_APPLICATION_CREDENTIALS.* the path of a file/);
  });

  test("a create that a policy of the organization refuses is not lost, and its error names that policy", async () => {
    const message = "Request violates constraint 'constraints/gcp.restrictNonCmekServices'";
    const { target } = await scriptedStore("gs", ({ kind, apply, fail }) =>
      kind === "create" ? fail(412, "orgPolicyConstraintFailed", message) : apply()(),
    );
    await expect(target.create("a/1", SMALL, signal)).rejects.toThrow(message);
  });
});

describe("az:", () => {
  test.each([
    [409, "BlobAlreadyExists", false],
    [412, "ConditionNotMet", false],
    [409, "ContainerBeingDeleted", "an error"],
    [412, "LeaseIdMissing", "an error"],
  ])("a create that gets %i %s gives %s", async (status, code, expected) => {
    const { target } = await scriptedStore("az", ({ fail }) => fail(status, code));
    expect(await target.create("a/1", SMALL, signal).catch(() => "an error")).toBe(expected);
  });

  test("a blob that has a snapshot stays, which is an error only for a request of recover", async () => {
    const asked: unknown[] = [];
    const { target } = await scriptedStore("az", ({ request, fail }) => {
      asked.push(request.headers["x-ms-delete-snapshots"]);
      fail(409, "SnapshotsPresent");
    });
    await target.delete("backups/1", signal);
    await expect(target.delete("recoveries/request", signal)).rejects.toThrow("SnapshotsPresent");
    expect(asked).toEqual([undefined, undefined]);
  });

  test("two uploads of one blob do not mix their blocks", async () => {
    const commits: Exchange[] = [];
    const { put, read } = await scriptedStore("az", (exchange) => {
      if (exchange.kind === "complete") commits.push(exchange);
      else exchange.apply()();
    });
    const first = put(TWO_PARTS);
    await expect.poll(() => commits.length).toBe(1);
    const second = expect(put(randomBytes(TWO_PARTS.length))).rejects.toThrow("InvalidBlockList");
    await expect.poll(() => commits.length).toBe(2);
    commits[0]!.apply()();
    // A commit discards the blocks of other uploads.
    commits[1]!.fail(400, "InvalidBlockList");
    await Promise.all([first, second]);
    expect((await read()).equals(TWO_PARTS)).toBe(true);
  });

  test.each([
    [{}, /SharedKey account:\*\*\*$/],
    [{ AZURE_STORAGE_KEY: "", AZURE_STORAGE_SAS_TOKEN: "?sv=1&sig=hunter2%2b%3D" }, /\?sv=1&sig=\*\*\* \*\*\* /],
  ])("with %j, an error has no signature, and not the id of its request", async (env, expected) => {
    const refuse = ({ request: { url, headers }, query, fail }: Exchange): void =>
      fail(403, "AuthenticationFailed", `${url} ${query.get("sig")} ${headers.authorization}\nRequestId:1\nTime:2`);
    const error = await failureOf((await scriptedStore("az", refuse, env)).put(SMALL));
    expect(error.message).toMatch(expected);
    expect(inspect(error, { depth: 9, showHidden: true })).not.toContain("hunter2");
  });

  test("a wrong choice of credentials gets BAD_CONFIG", async () => {
    const env = { AZURE_STORAGE_KEY: "", AZURE_TOKEN_CREDENTIALS: "none" };
    const message = expect.stringContaining("the settings of Azure's credentials are wrong");
    await expect(scriptedStore("az", () => {}, env)).rejects.toMatchObject({ code: "BAD_CONFIG", message });
  });

  test("an http: endpoint without a key or a SAS token gets BAD_CONFIG, which names both variables", async () => {
    const message = expect.stringContaining("needs AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN");
    const error = await failureOf(scriptedStore("az", () => {}, { AZURE_STORAGE_KEY: "" }));
    expect(error).toMatchObject({ code: "BAD_CONFIG", message });
  });
});
