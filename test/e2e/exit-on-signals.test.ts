/** `exitOnSignals`, in real processes and with real signals. */
import { once } from "node:events";
import { rmSync } from "node:fs";
import { connect } from "node:net";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { expect, test } from "vitest";
import { Node, Queue } from "../../src/index.ts";
import { built } from "../support/build.ts";
import { start, temporaryDir } from "../support/cli.ts";
import { openNode } from "../support/node.ts";

const HEAD = `import { once } from "node:events";
  import { createServer } from "node:http";
  import { connect, Node, Queue, runInBackground, schedule, withLock } from "${pathToFileURL(join(built(), "index.mjs"))}";
  const forEver = () => new Promise(() => {});
  const signalled = Promise.race(["SIGINT", "SIGTERM", "SIGUSR2"].map((signal) => once(process, signal)));
`;
const replica = (autopilot = "true") => `
  const store = await Node.open({ dir: "data", autopilot: ${autopilot}, backup: { url: "file:backups" }, thread: true });
  const client = store.client();`;

/** Resolves when the program has printed "up" this often. */
async function run(source: string, ups = 1) {
  const dir = temporaryDir();
  const program = start([], { program: ["--input-type=module", "-e", HEAD + source], cwd: dir });
  const until = (count: number) => program.until(({ stdout }) => stdout.split(/^up/m).length > count);
  await until(ups);
  const port = Number(/^up (\d+)/m.exec(program.stdout)?.[1]);
  const stop = async (signal: NodeJS.Signals = "SIGTERM") => {
    program.kill(signal);
    const { stdout, ...rest } = await program.ended;
    return { ...rest, lines: stdout.split("\n").filter((line) => !/^(up|$)/.test(line)) };
  };
  return { dir, program, port, until, stop };
}

/** The queue as only the backup has it. */
async function fromBackup(dir: string) {
  rmSync(join(dir, "data"), { recursive: true });
  const node = await openNode({ dir: join(dir, "data"), backup: { url: `file:${dir}/backups` } });
  return { client: node.client(), counts: await new Queue(node.client(), "q").counts() };
}

/** A request, a job and a background task, which each end only after the signal, and then need the store. */
const SERVICE = `
  const late = async (name) => {
    console.log("up");
    await signalled;
    await withLock(client, "locks/" + name, () => client.put(name, "done"));
    console.log(name);
  };
  const queue = new Queue(client, "q");
  queue.work(() => late("job"));
  schedule(queue, "yearly", "0 0 29 2 *", 0);
  runInBackground(client, (signal) => once(signal, "abort").then(() => console.log("task")));
  const server = createServer((_, response) => late("request").then(() => response.end("ok"))).listen(0, "127.0.0.1");
  store.exitOnSignals({ drain: server, cleanUp: () => console.log("cleanUp") });
  await Promise.all([queue.add(0, { timeoutMs: 60_000 }), once(server, "listening")]);
  console.log("up", server.address().port);`;

async function stopService(open: string, signal: NodeJS.Signals) {
  const { dir, port, until, stop } = await run(open + SERVICE, 2);
  const response = fetch(`http://127.0.0.1:${port}/`);
  await until(3);
  const { code, stderr, lines } = await stop(signal);
  expect([code, stderr, lines.pop(), lines.sort()]).toEqual([0, "", "cleanUp", ["job", "request", "task"]]);
  expect([(await response).headers.get("connection"), await (await response).text()]).toEqual(["close", "ok"]);
  return dir;
}

test("a sole replica ends its requests and jobs, then seals its backup, and then cleans up", async () => {
  const { client, counts } = await fromBackup(await stopService(replica(), "SIGTERM"));
  expect([await client.getText("job"), await client.getText("request")]).toEqual(["done", "done"]);
  expect(counts).toMatchObject({ ready: 0, running: 0, workers: 0 });
});

test("so does a node without the autopilot, and a client that has only connected", async () => {
  const { clientUrl } = await openNode({ listenClientUrl: "ws://127.0.0.1:0" });
  await Promise.all([
    stopService(`const store = await Node.open({ dir: "data" }); const client = store.client();`, "SIGUSR2"),
    stopService(`const store = await connect({ endpoints: "${clientUrl}" }); const client = store;`, "SIGINT"),
  ]);
});

test("a job and a connection that hang do not keep the job from its queue, or the queue from the backup", async () => {
  const { dir, port, stop } = await run(
    `${replica("{ graceMs: 100 }")}
    const [queue, server] = [new Queue(client, "q"), createServer().listen(0, "127.0.0.1")];
    queue.work(() => console.log("up", server.address().port) ?? forEver());
    store.exitOnSignals({ drain: server });
    await queue.add(0, { timeoutMs: 60_000 });`,
  );
  const silent = connect(port, "127.0.0.1").on("error", () => {});
  await once(silent, "connect");
  silent.write("GET / HT");
  expect(await stop()).toMatchObject({ code: 0, stderr: expect.stringContaining("Raise graceMs") });
  silent.destroy();
  const { counts } = await fromBackup(dir);
  expect([counts.ready + counts.delayed, counts.running, counts.workers]).toEqual([1, 0, 0]);
});

test("errors of the hooks and uncaught ones do not cut the stop short, but end it with 1", async () => {
  const { dir, stop } = await run(
    `${replica("{ graceMs: 200 }")}
    store.exitOnSignals({ drain: () => Promise.reject(new Error("in drain")), cleanUp: forEver });
    await client.put("last", "write", { timeoutMs: 60_000 });
    console.log("up");
    await signalled;
    throw new Error("uncaught");`,
  );
  const { code, stderr } = await stop();
  expect([code, ...["in drain", "uncaught", "cleanUp has not ended"].filter((text) => !stderr.includes(text))]).toEqual(
    [1],
  );
  expect(await (await fromBackup(dir)).client.getText("last")).toBe("write");
});

test("a stop before the node is ready is no error", async () => {
  const { stop } = await run(`
    const autopilot = { discovery: [], bootstrap: "manual" };
    const node = await Node.open({ autopilot, listenPeerUrl: "ws://127.0.0.1:0" });
    node.exitOnSignals();
    console.log("up");
    await node.ready();`);
  expect(await stop()).toMatchObject({ code: 0 });
});

test("only a later Ctrl-C exits at once", async () => {
  const { program, until } = await run(`
    const node = await Node.open();
    const drain = () => {
      process.kill(process.pid, "SIGINT");
      setTimeout(() => console.log("up"), 1_100);
      return forEver();
    };
    node.exitOnSignals({ drain, graceMs: 600_000 });
    console.log("up");`);
  program.kill("SIGINT");
  await until(2);
  program.kill("SIGINT");
  expect((await program.ended).code).toBe(130);
});

test("a fatal error of the store runs cleanUp, and exits with 1", async () => {
  const { program } = await run(
    `const { writeFileSync } = await import("node:fs");
    await (await Node.open({ dir: "data" })).close();
    writeFileSync("data/tail", "corrupt");
    const node = await Node.open({ dir: "data", autopilot: true });
    node.exitOnSignals({ cleanUp: () => console.log("cleanUp") });
    new Queue(node.client(), "q").work(() => {});
    console.log("up");
    await node.ready();`,
  );
  expect(await program.ended).toMatchObject({
    code: 1,
    stdout: "up\ncleanUp\n",
    stderr: expect.stringMatching(/CORRUPT/),
  });
});

test.each([false, true])("so does one that a call meets first: no autopilot, and thread is %s", async (thread) => {
  const source = `${HEAD}
    const node = await Node.open({ dir: "data", thread: ${thread} });
    node.exitOnSignals({ cleanUp: () => console.log("cleanUp") });
    const queue = new Queue(node.client(), "q");
    queue.work(forEver);
    for (;;) await queue.add("x".repeat(60_000));`;
  const program = ["-c", 'ulimit -f 1000; exec "$0" "$@"', process.execPath, "--input-type=module", "-e", source];
  expect(await start([], { executable: "sh", program, cwd: temporaryDir() }).ended).toMatchObject({
    code: 1,
    stdout: "cleanUp\n",
    stderr: expect.stringContaining("DISK_FAILED"),
  });
});

test("it refuses a second call and wrong options, and leaves no listener after the application's own close", async () => {
  const before = process.listenerCount("SIGUSR2");
  const [node, other] = [await Node.open(), await openNode({ autopilot: true })];
  const express = Object.assign(() => {}, { listen() {} });
  expect(() => node.exitOnSignals({ drain: express })).toThrow("app.listen()");
  expect(() => node.exitOnSignals({ signals: ["TERM"] })).toThrow("SIGTERM");
  expect(() => other.exitOnSignals({ graceMs: 1 })).toThrow("autopilot.graceMs");
  await expect(Node.open({ autopilot: { graceMs: 13_001 } })).rejects.toThrow("closeTimeoutMs of at least 20002");
  node.exitOnSignals({ signals: ["SIGUSR2"] });
  expect(() => other.exitOnSignals()).toThrow("only once");
  await node.close();
  expect(process.listenerCount("SIGUSR2")).toBe(before);
});
