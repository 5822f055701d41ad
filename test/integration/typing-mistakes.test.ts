/** What a variable or a file does to an option: quotes, line ends, and numbers instead of text. */
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, readdirSync, renameSync, rmSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { posixWord, shellWord } from "../../src/base/shell-word.ts";
import { checkNewTarget } from "../../src/embed/new-target.ts";
import { connect, listBackups, Node, restoreSnapshot, saveSnapshot, withLock } from "../../src/index.ts";
import { hasShellSyntax } from "../../src/platform/node/unexpanded-path.ts";
import { temporaryDir } from "../support/directory.ts";
import { listen } from "../support/listen.ts";
import { freeBlock } from "../support/ports.ts";
import { processWarnings } from "../support/warnings.ts";

const refusal = (message: RegExp) => ({ code: "BAD_CONFIG", message: expect.stringMatching(message) });

test.for(["PATH\r", "PATH\n", "PATH ", " PATH", '"PATH"', "'PATH'"])("the path %j is refused", async (form) => {
  const parent = temporaryDir();
  const odd = form.replace("PATH", join(parent, "data"));
  await expect(Node.open({ dir: odd })).rejects.toMatchObject(refusal(/dir has a quote.*character$/));
  await expect(restoreSnapshot({ file: "a.snap", dir: odd })).rejects.toMatchObject(refusal(/dir has a quote/));
  for (const url of [`file:${odd}`, form.replace("PATH", `file:${parent}/backups`)]) {
    await expect(Node.open({ backup: { url } })).rejects.toMatchObject(refusal(/backup.url has a quote/));
    await expect(listBackups(url)).rejects.toMatchObject(refusal(/url has a quote/));
  }
  expect(readdirSync(parent)).toEqual([]);
});

test("if data exists under the odd name, the error says how to move it", async () => {
  const dir = join(temporaryDir(), "data");
  mkdirSync(`${dir} `);
  const error = { message: expect.stringContaining(`move the contents of '${dir} ' to ${dir} `) };
  await expect(Node.open({ dir: `${dir} ` })).rejects.toMatchObject(error);
  await expect(Node.open({ backup: { url: `file:${dir} ` } })).rejects.toMatchObject(error);
});

const LITERAL = /has a ~, a variable or a comment/;

const VARIABLES = [
  "$\u007bHOME}",
  "a-$\u007bENV}/data",
  "$HOME/data",
  "$(VOLUME)/data",
  "$(pwd)",
  "$S3_MOUNT/data",
  "data-$POD",
  "%APPDATA%/data",
  "%CD%",
];

test.for(["data # note", "data\t# a/b", "~/data", ...VARIABLES])(
  "no store or target is created at %j, but one that exists opens",
  async (odd) => {
    const parent = temporaryDir();
    const dir = join(parent, odd);
    for (const path of [odd, dir]) {
      await expect(Node.open({ dir: path })).rejects.toMatchObject(refusal(LITERAL));
      await expect(restoreSnapshot({ file: "a.snap", dir: path })).rejects.toMatchObject(refusal(LITERAL));
    }
    for (const url of [`file:${odd}`, `file:${dir}`, `file://${dir}`])
      await expect(Node.open({ backup: { url } })).rejects.toMatchObject(refusal(/a variable or|no %VARIABLE%/));
    expect(readdirSync(parent)).toEqual([]);
    mkdirSync(dir, { recursive: true });
    await checkNewTarget(`file:${dir}`, undefined);
    await using node = await Node.open({ dir });
    expect(await node.client().getText("a")).toBeUndefined();
  },
);

test.for([
  "s3://b/%C3%A9t%C3%A9",
  "s3://b/%24HOME",
  "file:///a%20b%20c",
  "100%/data",
  "\\\\host\\c$\\data",
  "routes/$id",
  "PROGRA~1",
])("%j has no shell syntax", (text) => expect(hasShellSyntax(text)).toBe(false));

test.for(["n1 # first", "$(POD_NAME)"])(
  "no new member gets the name %j, but an existing one keeps it",
  async (name) => {
    const dir = join(temporaryDir(), "data");
    for (const more of [{}, { dir }, { dir, autopilot: true }])
      await expect(Node.open({ name, ...more })).rejects.toMatchObject(refusal(/name of a new member has a ~/));
    expect(existsSync(dir)).toBe(false);
    // A name that is listed too is meant.
    const peers = [{ name, peerUrl: `ws://127.0.0.1:${await freeBlock(1)}` }];
    const file = join(temporaryDir(), "a.snap");
    {
      await using node = await Node.open({ name, dir, peers });
      await saveSnapshot(node.client(), file);
    }
    await expect(restoreSnapshot({ file, name, dir: `${dir}2` })).rejects.toMatchObject(refusal(LITERAL));
    await using node = await Node.open({ name, dir });
    expect(node.name).toBe(name);
  },
);

test("no store or target is created below .next, but one that exists opens with a warning", async () => {
  const project = temporaryDir();
  const [built, moved] = [join(project, "standalone"), join(project, ".next")];
  const optionsIn = (parent: string) => ({ dir: join(parent, "data"), backup: { url: `file:${parent}/backups` } });
  const { dir, backup } = optionsIn(moved);
  // An application often makes the directory itself.
  mkdirSync(dir, { recursive: true });
  const deleted = refusal(/the next build of Next.js deletes/);
  await expect(Node.open({ dir })).rejects.toMatchObject(deleted);
  await expect(Node.open({ backup })).rejects.toMatchObject(deleted);
  await expect(restoreSnapshot({ file: "a.snap", dir })).rejects.toMatchObject(deleted);
  expect(readdirSync(moved, { recursive: true })).toEqual(["data"]);
  {
    await using node = await Node.open(optionsIn(built));
    await node.client().put("a", "kept");
  }
  rmSync(moved, { recursive: true });
  renameSync(built, moved);
  const warnings = processWarnings();
  await using node = await Node.open({ dir, backup });
  expect(await node.client().getText("a")).toBe("kept");
  await expect.poll(() => warnings.join()).toMatch(/dir is .* move the directory.*backup.url is /);
});

test("nor is such a target created in a bucket, unless the bucket cannot tell", async () => {
  vi.stubEnv("AWS_ACCESS_KEY_ID", "id");
  vi.stubEnv("AWS_SECRET_ACCESS_KEY", "key");
  vi.stubEnv("AWS_PROFILE", undefined);
  vi.stubEnv("AWS_EC2_METADATA_DISABLED", "true");
  onTestFinished(() => void vi.unstubAllEnvs());
  let [status, contents] = [200, ""];
  const port = await listen(
    createServer((_, response) =>
      response
        .writeHead(status)
        .end(`<ListBucketResult><IsTruncated>false</IsTruncated>${contents}</ListBucketResult>`),
    ),
  );
  const url = `s3://bucket/$\u007bENV}?region=us-east-1&endpoint=http://127.0.0.1:${port}`;
  await expect(Node.open({ backup: { url } })).rejects.toMatchObject(refusal(LITERAL));
  status = 403;
  await checkNewTarget(url, undefined);
  [status, contents] = [200, "<Contents><Key>$%7BENV%7D/generations/1</Key></Contents>"];
  await checkNewTarget(url, undefined);
});

test("a path may have quotes and spaces inside", async () => {
  await using node = await Node.open({ dir: join(temporaryDir(), "Ada's data") });
  expect(await node.client().getText("a")).toBeUndefined();
});

test.for(["", "\n", "\r\n", " ", '""', "''\n"])("the cluster secret %j is refused", async (secret) => {
  await expect(Node.open({ secret })).rejects.toMatchObject(refusal(/secret must be text that is not blank/));
});

test("an error about an option does not quote a secret", async () => {
  const secret = 73915528 as never;
  const pem = `-----BEGIN PRIVATE KEY-----\n${secret}`;
  const calls = [
    connect({ username: "shop", password: secret }),
    connect({ token: secret }),
    connect({ tls: { certFile: "a.crt", keyFile: pem } }),
    Node.open({ secret }),
    Node.open({ join: { endpoints: "127.0.0.1:1", password: secret } }),
    Node.open({ jwtKeyFile: pem }),
  ];
  const message = /^\D*(password|token|secret|File) must be \D*$/;
  await Promise.all(calls.map((call) => expect(call).rejects.toMatchObject(refusal(message))));
});

test("an error escapes the control characters of a key", async () => {
  await using node = await Node.open();
  const client = node.client();
  const key = "locks/users/\x1b[31mada\nsecond line\x9b";
  await client.put(key, "not\nJSON");
  const calls = [withLock(client, "locks/users", () => {}), client.getJson(key)];
  const message = expect.stringMatching(/^\P{Cc}*\\u001b\[31mada\\nsecond line\\u009b\P{Cc}*$/u);
  await Promise.all(calls.map((call) => expect(call).rejects.toMatchObject({ message })));
});

test.for([posixWord, shellWord])("a shell reads the text of %o as one word", (quote) => {
  const words = ["a", "", "web 2", "it's", 'a"b', "$HOME", "`id`", "a\\b", "[::1]:7400", "*", "a\n'\\\x1b\u0085b"];
  const line = words.map((word) => quote(word)).join(" ");
  expect(line).not.toMatch(/\p{Cc}/u);
  const read = execFileSync("bash", ["-c", `printf '%s\\0' ${line}`], { encoding: "utf8" });
  expect(read.split("\0").slice(0, -1)).toEqual(words);
});
