/**
 * Bugs that users of the concurrency primitives hit: no way to close one, a job that runs twice, and a missing client
 * argument.
 */
import { execFile } from "node:child_process";
import { chmodSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { describe, expect, it } from "vitest";
import * as quorate from "../../src/index.ts";
import { built } from "../support/build.ts";
import { MAIN, temporaryDir } from "../support/cli.ts";
import { Stage } from "../support/lock-member.ts";
import { openNode } from "../support/node.ts";

describe("a job that several servers start at the same time", () => {
  it("runs once per scheduled time, and leaves no key behind", async () => {
    const stage = await Stage.open(41);
    const servers = [await stage.client(), await stage.client()];
    const runs: string[] = [];
    for (const time of ["03:00", "03:01", "03:02"]) {
      const starts = servers.map(async ({ client }, i) => {
        // One clock is late. By then, the job has ended on the other server.
        if (i === 1) await stage.world.runFor(300);
        await quorate.initializeOnce(client, `report/${time}`, () => void runs.push(time), { expireAfter: 60 });
      });
      await stage.settle(Promise.all(starts));
    }
    expect(runs).toEqual(["03:00", "03:01", "03:02"]);
    await stage.world.runFor(120_000);
    expect((await stage.settle(servers[0]!.client.get("", { prefix: true }))).count).toBe(0);
  });

  it("runs once with cron too, as docs/guide/locks-and-elections.md shows", async () => {
    const node = await openNode();
    const dir = temporaryDir();
    const [, script] =
      /^(export DAY=[\s\S]*?)```$/m.exec(readFileSync("docs/guide/locks-and-elections.md", "utf8")) ?? [];
    writeFileSync(join(dir, "job.sh"), script ?? "./backup.sh");
    writeFileSync(join(dir, "backup.sh"), "#!/bin/sh\necho one >>runs\n");
    writeFileSync(join(dir, "quorate"), `#!/bin/sh\nexec "${process.execPath}" "${MAIN}" "$@"\n`);
    for (const name of ["backup.sh", "quorate"]) chmodSync(join(dir, name), 0o755);
    const env = { ...process.env, PATH: `${dir}:${process.env.PATH}`, QUORATE_ENDPOINTS: node.clientUrl };
    await Promise.all([1, 2].map(() => promisify(execFile)("sh", ["job.sh"], { cwd: dir, env })));
    expect(readFileSync(join(dir, "runs"), "utf8")).toBe("one\n");
  });
});

describe("every handle", () => {
  it("has a method that closes it, for code without `await using`", async () => {
    const client = (await openNode()).client();
    const lease = (await client.lease.grant(60)).id;
    const opened = {
      putEphemeral: await quorate.putEphemeral(client, "servers/1", "here"),
      keepAlive: client.lease.keepAlive(lease),
      snapshot: client.snapshot(),
      watch: client.watch("a"),
      config: await quorate.ConfigWatcher.open(client, "config", (value) => value),
      session: await quorate.Session.open(client),
    };
    for (const [name, each] of Object.entries(opened)) {
      expect(each, name).toHaveProperty("close");
      await each.close();
      await each.close();
    }
    expect((await client.get("servers/1")).count).toBe(0);
    expect((await client.lease.list()).leases).toEqual([lease]);
  });
});

describe("a missing client argument", () => {
  const job = (): void => {};
  const {
    ConfigWatcher,
    Election,
    initializeOnce,
    withLeadership,
    Mutex,
    observeElection,
    putEphemeral,
    saveSnapshot,
  } = quorate;
  const calls: Readonly<Record<string, (...given: never[]) => unknown>> = {
    withLock: quorate.withLock,
    acquireLock: quorate.acquireLock,
    stm: quorate.stm,
    "ConfigWatcher.open": ConfigWatcher.open,
    observeElection: (...given) => observeElection(...(given as unknown as [never, never])).next(),
    ...{ initializeOnce, withLeadership, putEphemeral, saveSnapshot },
  };

  it.each(Object.entries(calls))("is reported by %s", async (name, call) => {
    const given = name === "stm" ? [job] : ["jobs/nightly", job];
    await expect((async () => call(...(given as never[])))()).rejects.toMatchObject({
      code: "INVALID_REQUEST",
      message: expect.stringContaining("the client is missing: it comes before"),
    });
  });

  it("a missing session is reported too", () => {
    for (const Primitive of [Mutex, Election]) {
      expect(() => new Primitive("jobs/nightly" as never, undefined as never)).toThrow("the session is missing");
    }
  });

  it("a missing `await` is reported", async () => {
    const client = (await openNode()).client();
    const coming = Promise.resolve(client) as unknown as quorate.Client;
    await expect(quorate.withLock(coming, "jobs/nightly", job)).rejects.toThrow("`await` missing");
  });
});

describe("the package's type declarations", () => {
  const types = join(built(), "types");
  const files = readdirSync(types, { recursive: true, encoding: "utf8" }).filter((name) => name.endsWith(".d.ts"));
  const declared = files.map((name) => readFileSync(join(types, name), "utf8"));

  it("have no internal members", () => {
    expect(files.filter((_, i) => declared[i]!.includes("@internal"))).toEqual([]);
    expect(declared.join("")).not.toMatch(/\bisReleased\b/);
  });

  it.each([
    ["client/keys.d.ts", "put"],
    ["client/connection.d.ts", "endpoints"],
    ["server/options.d.ts", "listenClientUrl"],
  ])("keeps the doc comments of inherited members for editors: %s", (file, member) => {
    expect(readFileSync(join(types, file), "utf8")).toMatch(new RegExp(`\\*/\\s+(readonly )?${member}\\b`));
  });
});
