/** The built package in a process with the application's own flags, preloads, agents and mocks. */
import { readFileSync, realpathSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { pathToFileURL } from "node:url";
import { expect, test } from "vitest";
import { MAIN, quorate } from "../../support/cli.ts";
import { temporaryDir } from "../../support/directory.ts";
import { ROOT } from "../../support/packages.ts";

const PACKAGE = JSON.stringify(pathToFileURL(join(dirname(MAIN), "../index.mjs")));

/** Runs a module as a one-line script, and returns what it prints. */
async function script(source: string, flags: readonly string[] = [], env: Record<string, string> = {}) {
  const program = ["--no-warnings", ...flags, "--input-type=module", "-e", source];
  const { code, stdout, stderr } = await quorate([], { program, env });
  expect({ code, stderr }).toEqual({ code: 0, stderr: "" });
  return stdout;
}

test("our threads run no preload except Yarn's, and no flag breaks them", { tags: ["nightly"] }, async () => {
  const dir = temporaryDir();
  const preload = (name: string): string => {
    const record = `fs.appendFileSync(${JSON.stringify(join(dir, "runs"))}, "${name} ")`;
    writeFileSync(join(dir, name), `const fs = require("node:fs"); ${record};`);
    return join(dir, name);
  };
  const source = `import { Node } from ${PACKAGE};
    for (const thread of [false, true]) {
      const node = await Node.open({ thread });
      console.log((await node.client().request({ kind: "userAdd", name: "ann", password: "secret" })).result.kind);
      await node.close();
    }`;
  const variable = [".pnp.cjs", "variable.cjs"].map((name) => `--require ${JSON.stringify(preload(name))}`);
  const NODE_OPTIONS = `${variable.join(" ")} --v8-pool-size=1 --max-old-space-size=512`;
  expect(await script(source, ["--require", preload("flag.cjs")], { NODE_OPTIONS })).toBe("users\nusers\n");
  expect(readFileSync(join(dir, "runs"), "utf8")).toBe(`.pnp.cjs variable.cjs flag.cjs ${".pnp.cjs ".repeat(3)}`);
});

test("a flood of increment and rateLimit gets errors, and fits into a heap of 256 MiB", {
  tags: ["nightly"],
}, async () => {
  const source = `import { increment, Node, rateLimit } from ${PACKAGE};
    await using node = await Node.open();
    const [client, timeoutMs] = [node.client(), 100_000];
    const call = (i) =>
      i % 2 ? increment(client, "n" + i, { timeoutMs }) : rateLimit(client, "n" + i, { limit: 1, windowMs: 60_000, timeoutMs });
    const results = await Promise.allSettled(Array.from({ length: 60_000 }, (_, i) => call(i)));
    console.log(...new Set(results.map(({ reason }) => reason?.code ?? "done")));`;
  expect(await script(source, ["--max-old-space-size=256"])).toBe("done TOO_MANY_REQUESTS\n");
});

test("with the documented flags of `node --permission`, a member serves, and has a directory in a thread", async () => {
  const dir = temporaryDir();
  const source = `import { connect, Node } from ${PACKAGE};
    // As if npm had not started the application.
    delete process.env.npm_command;
    const dir = ${JSON.stringify(dir)};
    for (const options of [{}, { dir, thread: true }, { dir, thread: true }]) {
      const node = await Node.open({ ...options, listenClientUrl: "http://127.0.0.1:0" });
      const client = await connect({ endpoints: node.clientUrl });
      const { revision } = await client.put("greeting", "hello");
      console.log(revision, (await fetch(new URL("/metrics", node.clientUrl.replace("ws:", "http:")))).status);
      await client.close();
      await node.close();
    }
    await Node.open({ dir }).catch(({ code, message }) => console.log(code, message.includes("thread")));`;
  const reads = [ROOT, realpathSync(join(ROOT, "node_modules")), dir].map((path) => `--allow-fs-read=${path}`);
  const flags = ["--permission", "--allow-net", "--allow-worker", "--allow-addons", `--allow-fs-write=${dir}`];
  const printed = await script(source, [...flags, ...reads]);
  expect(printed).toBe("2 200\n2 200\n3 200\nBAD_CONFIG true\n");
});

test("a client keeps its option tls if the application forces its own agent on each request", async () => {
  const dir = join(temporaryDir(), "certs");
  expect((await quorate(["certs", "init", dir, "--hosts", "127.0.0.1"])).code).toBe(0);
  const tls = (name: string): string =>
    JSON.stringify({ certFile: `${dir}/${name}.crt`, keyFile: `${dir}/${name}.key`, trustedCaFile: `${dir}/ca.crt` });
  // As the package global-agent does.
  const source = `import https from "node:https";
    const [{ request }, agent] = [https, new https.Agent()];
    https.request = (options, ...more) => request({ ...options, agent }, ...more);
    const { connect, Node } = await import(${PACKAGE});
    const node = await Node.open({ listenClientUrl: "wss://127.0.0.1:0", tls: ${tls("127.0.0.1/member")} });
    // The second client has no certificate, and must not resume the TLS session of the first.
    for (const tls of [${tls("client/client")}, { trustedCaFile: ${JSON.stringify(`${dir}/ca.crt`)} }]) {
      const client = await connect({ endpoints: node.clientUrl, tls });
      console.log(await client.put("a", "1").then(() => "written", (error) => error.code));
      await client.close();
    }
    await node.close();`;
  expect(await script(source)).toBe("written\nTLS_FAILED\n");
});

test("after an import under node:test's mock timers, calls name them, and work once they are reset", async () => {
  const source = `import { mock } from "node:test";
    mock.timers.enable({ now: 0 });
    const { connect, Node, withLock } = await import(${PACKAGE});
    for (const open of [() => Node.open(), () => Node.open({ thread: true }), () => connect({ endpoints: "127.0.0.1:1" })]) {
      console.log(await open().catch(({ code, message }) => code + " " + message.includes("mock.timers")));
    }
    mock.timers.reset();
    for (const isMocked of [false, true]) {
      if (isMocked) mock.timers.enable({ now: 0 });
      const node = await Node.open();
      console.log(await withLock(node.client(), "lock", async () => "locked"));
      await node.close();
    }`;
  expect(await script(source)).toBe(`${"BAD_CONFIG true\n".repeat(3)}locked\nlocked\n`);
});
