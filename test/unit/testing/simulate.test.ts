/** What `simulate` does to the code on a machine: its time, its randomness, and each kind of fault. */
import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { randomBytes, randomFillSync, randomInt, randomUUID, randomUUIDv7 } from "node:crypto";
import { setTimeout as timersSetTimeout } from "node:timers";
import { setInterval as every, setImmediate as immediate, scheduler, setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { describe, expect, test, vi } from "vitest";
import { compare, connect, Node, op, putEphemeral, Session, StoreError, withLock } from "../../../src/index.ts";
import {
  type Fault,
  type Program,
  SimulatedCluster,
  type SimulateOptions,
  simulate,
} from "../../../src/testing/index.ts";
import { failureOf, withOwnSeeds } from "../../support/simulation.ts";

withOwnSeeds();

const QUIET: SimulateOptions = {
  seeds: 1,
  members: 1,
  faults: [],
  durationMs: 0,
  quiet: true,
  checks: { idle: false, determinism: false },
};
const runOne = (program: Program, options: SimulateOptions = {}) =>
  simulate((sim) => sim.machine("app", program), { ...QUIET, ...options });

/** Taken before any simulation has started. */
const promisified = promisify(setTimeout);

describe("on a machine", () => {
  test("every timer of Node.js waits in simulated time", async () => {
    const waits: Record<string, (ms: number) => Promise<unknown>> = {
      global: (ms) => new Promise((resolve) => setTimeout(resolve, ms)),
      timers: (ms) => new Promise((resolve) => timersSetTimeout(resolve, ms)),
      sleep,
      promisified,
      scheduler: (ms) => scheduler.wait(ms),
      signal(ms) {
        const signal = AbortSignal.timeout(ms);
        return new Promise((resolve) => signal.addEventListener("abort", resolve));
      },
      async iterator(ms) {
        let ticks = 0;
        for await (const _ of every(ms / 4)) if (++ticks === 4) break;
      },
    };
    const waited: Record<string, number[]> = {};
    await runOne(async () => {
      for (const [name, wait] of Object.entries(waits)) {
        const clocks = (): number[] => [
          Date.now(),
          new Date(new Date().toISOString()).getTime(),
          performance.now(),
          Number(process.hrtime.bigint()) / 1e6,
        ];
        const before = clocks();
        await wait(4_000);
        waited[name] = clocks().map((now, i) => Math.round((now - before[i]!) / 10) * 10);
      }
    });
    expect(waited).toEqual(Object.fromEntries(Object.keys(waits).map((name) => [name, [4_000, 4_000, 4_000, 4_000]])));
  });

  test("timers take arguments, keep the async context, and can be cleared, refreshed and aborted", async () => {
    const seen: unknown[] = [];
    const storage = new AsyncLocalStorage<string>();
    await runOne(async () => {
      clearTimeout(setTimeout(() => seen.push("cleared timeout"), 10));
      clearImmediate(setImmediate(() => seen.push("cleared immediate")));
      setTimeout(() => seen.push("timeout"), 0);
      setImmediate((word) => seen.push(word), "immediate");
      storage.run("context", () => setTimeout((word) => seen.push(word, storage.getStore()), 20, "argument"));
      const interval = setInterval(() => seen.push("interval"), 100);
      const refreshed = setTimeout(() => seen.push("refreshed"), 180);
      await sleep(150);
      refreshed.refresh();
      await sleep(100);
      clearInterval(interval);
      await sleep(5_000, undefined, { signal: AbortSignal.timeout(500) }).catch((error) => seen.push(error.name));
      for (const until = Date.now() + 5; Date.now() < until;) await immediate();
    });
    storage.disable();
    expect(seen).toEqual([
      "immediate",
      "timeout",
      "argument",
      "context",
      "interval",
      "interval",
      "refreshed",
      "AbortError",
    ]);
  });

  test("the seed determines the random values, which differ between machines", async () => {
    const draw = async (seed: number): Promise<string[]> => {
      const values: string[] = [];
      const program = () =>
        values.push(
          `${Math.random()}`,
          randomUUID(),
          crypto.randomUUID(),
          randomBytes(9).toString("hex"),
          `${randomInt(5, 2 ** 40)}`,
          randomFillSync(Buffer.alloc(9), 1, 7).toString("hex"),
        );
      await simulate((sim) => sim.machines("app", 2, program), { ...QUIET, seeds: [seed] });
      return values;
    };
    // At the same time, as concurrent tests do.
    const [first, again, other] = await Promise.all([draw(1), draw(1), draw(2)]);
    expect(again).toEqual(first);
    expect(new Set([...first, ...other]).size).toBe(24);
    expect(first[5]).toMatch(/^00.{14}00$/);
    expect(first[1]).toMatch(/^[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$/);
  });

  test("connect() reaches the simulated cluster", async () => {
    let value: string | undefined;
    await runOne(async ({ client }) => {
      await using own = await connect({ endpoints: "production:7400" });
      await own.put("a", "1");
      value = await client.getText("a");
    });
    expect(value).toBe("1");
  });
});

test("outside a machine, time is real during a simulation, and afterwards the globals are the original ones", async () => {
  const globals = (): unknown[] => [
    Date,
    Date.now,
    Math.random,
    performance.now,
    console.log,
    process.emit,
    clearImmediate,
  ];
  const before = globals();
  const year = new Date().getFullYear();
  let simulatedYear = 0;
  const simulation = runOne(() => {
    simulatedYear = new Date().getFullYear();
  });
  await immediate();
  expect(new Date().getFullYear()).toBe(year);
  await simulation;
  expect(simulatedYear).toBe(2028);
  expect(globals()).toEqual(before);
});

describe("faults", () => {
  /** Each tick, as "start:second". */
  async function ticksUnder(fault: Omit<Fault, "machines">): Promise<string[]> {
    const ticks: string[] = [];
    let [starts, origin] = [0, 0];
    const program: Program = () => {
      const start = ++starts;
      origin ||= Date.now();
      setInterval(() => ticks.push(`${start}:${Math.floor((Date.now() - origin) / 1_000)}`), 1_000);
    };
    await runOne(program, { faults: [{ ...fault, machines: ["app"] }] });
    return ticks.slice(0, 4);
  }

  test("a paused machine runs nothing", async () => {
    expect(await ticksUnder({ kind: "pause", atMs: 2_500, durationMs: 5_000 })).toEqual(["1:1", "1:2", "1:7", "1:8"]);
  });

  test("a crashed process never runs again, and its program restarts", async () => {
    expect(await ticksUnder({ kind: "crash", atMs: 2_500, durationMs: 5_000 })).toEqual(["1:1", "1:2", "2:8", "2:9"]);
  });

  test("a program that has finished is not restarted, unless it keeps a session open", async () => {
    const starts = { job: 0, server: 0 };
    await simulate(
      (sim) => {
        sim.machine("job", () => starts.job++);
        sim.machine("server", ({ client }) => putEphemeral(client, `servers/${starts.server++}`, ""));
      },
      { ...QUIET, faults: [{ kind: "crash", machines: ["job", "server"], atMs: 1_000, durationMs: 100 }] },
    );
    expect(starts).toEqual({ job: 1, server: 2 });
  });

  test("a partition of a program lasts until the last overlapping partition has healed", async () => {
    const results: string[] = [];
    const partition = (atMs: number): Fault => ({ kind: "partition", machines: ["app"], atMs, durationMs: 3_000 });
    await runOne(
      async ({ client }) => {
        for (const ms of [100, 4_000, 10_000]) {
          await sleep(ms);
          results.push(
            await client.put("a", "", { timeoutMs: 500 }).then(
              () => "works",
              () => "fails",
            ),
          );
        }
      },
      { faults: [partition(1_000), partition(3_000)] },
    );
    expect(results).toEqual(["works", "fails", "works"]);
  });

  test('"unknown" applies the first matching write, and fails its call', async () => {
    const results: unknown[] = [];
    await runOne(
      async ({ client }) => {
        for (const key of ["a", "b", "b"])
          results.push(
            await client.put(key, "").then(
              () => "ok",
              (error) => error.outcome,
            ),
          );
        results.push((await client.get("b")).kvs[0]?.version);
      },
      { faults: [{ kind: "unknown", machines: ["app"], atMs: 0, key: "b" }] },
    );
    expect(results).toEqual(["ok", "unknown", "ok", 2]);
  });

  test.each([
    ["is applied after its call has failed", true, "get", "late"],
    ["is rejected if the client's next write has overtaken it", true, "delete", undefined],
    ["overtakes the next write without exactlyOnce", false, "delete", "late"],
  ] as const)("a slow write %s", async (_, exactlyOnce, next, expected) => {
    const seen: unknown[] = [];
    await runOne(
      async () => {
        const client = await connect({ exactlyOnce });
        await client.put("a", "late", { timeoutMs: 1_000 }).catch((error) => seen.push(error.outcome));
        await client[next]("a");
        seen.push(await client.getText("a"), await sleep(1_000).then(() => client.getText("a")));
      },
      { faults: [{ kind: "slow", machines: ["app"], atMs: 0, durationMs: 1_500 }] },
    );
    expect(seen).toEqual(["unknown", undefined, expected]);
  });

  test.each(["after read", "point"] as const)("while one call is slow %s, the next one overtakes it", async (on) => {
    const order: string[] = [];
    await simulate(
      (sim) =>
        sim.machine("app", ({ client }) =>
          Promise.all(["a", "b"].map((key) => client.get(key).then(() => sim.point(key).then(() => order.push(key))))),
        ),
      { ...QUIET, faults: [{ kind: "slow", machines: ["app"], atMs: 0, on, key: "a", durationMs: 500 }] },
    );
    expect(order).toEqual(["b", "a"]);
  });

  test("a clock jump changes only the wall clock, and is corrected", async () => {
    const skews: number[] = [];
    const program: Program = async () => {
      const origin = performance.timeOrigin;
      for (let i = 0; i < 2; i++)
        skews.push(
          await sleep(2_000).then(() => Math.abs(Math.round((Date.now() - performance.now() - origin) / 1_000))),
        );
    };
    await runOne(program, {
      faults: [{ kind: "clock", machines: ["app"], atMs: 1_000, durationMs: 2_000, offsetMs: -60_000 }],
    });
    expect(skews).toEqual([60, 0]);
  });

  test("`Temporal.Now` has the machine's wall clock", async () => {
    let seen: string[] = [];
    let time = "";
    await runOne(async () => {
      await sleep(2_001);
      time = new Date().toISOString().slice(0, -1);
      const { Now } = Temporal;
      const format = { fractionalSecondDigits: 3 } as const;
      seen = [
        Now.instant().toString(format),
        Now.zonedDateTimeISO("UTC").toString(format),
        Now.plainDateTimeISO("UTC").toString(format),
        `${Now.plainDateISO("UTC")}T${Now.plainTimeISO("UTC").toString(format)}`,
        Now.zonedDateTimeISO().timeZoneId,
      ];
    }, {});
    expect(seen).toEqual([`${time}Z`, `${time}+00:00[UTC]`, time, time, Temporal.Now.timeZoneId()]);
  });

  test("`Intl.DateTimeFormat` formats the machine's wall clock, unless it gets a date", async () => {
    const intl = new Intl.DateTimeFormat("en", { dateStyle: "short", timeStyle: "medium" });
    let seen: unknown[] = [];
    let time = 0;
    await runOne(async () => {
      time = Date.now();
      seen = [intl.format(), intl.formatToParts(), intl.format(0), intl.formatToParts(0)];
    }, {});
    expect(seen).toEqual([intl.format(time), intl.formatToParts(time), intl.format(0), intl.formatToParts(0)]);
  });

  test("a subclass of `Intl.DateTimeFormat` can override `formatToParts`", async () => {
    class Reversed extends Intl.DateTimeFormat {
      override formatToParts(date?: number) {
        return super.formatToParts(date).reverse();
      }
    }
    let seen: unknown[] = [];
    await runOne(async () => {
      seen = [new Reversed("en").formatToParts(), new Reversed("en").formatToParts(Date.now())];
    }, {});
    expect(seen[0]).toHaveLength(5);
    expect(seen[0]).toEqual(seen[1]);
  });

  test("`randomUUIDv7` has the machine's wall clock, and repeats with the seed", async () => {
    const seen: [string, number][] = [];
    for (let i = 0; i < 2; i++) await runOne(async () => void seen.push([randomUUIDv7(), Date.now()]), {});
    const [uuid, time] = seen[0]!;
    expect(uuid).toMatch(/^[\da-f]{8}-[\da-f]{4}-7[\da-f]{3}-[89ab][\da-f]{3}-[\da-f]{12}$/);
    expect(parseInt(uuid.replace("-", "").slice(0, 12), 16)).toBe(time);
    expect(seen.at(-1)).toEqual(seen[0]);
  });

  test("a stale read lacks the last write, unless the member is embedded", async () => {
    const seen: unknown[] = [];
    const program: Program = async ({ client }) => {
      for (const value of ["old", "new"]) await client.put("a", value);
      seen.push(await client.getText("a"), await client.getText("a", { serializable: true }));
    };
    const faults: Fault[] = [{ kind: "stale", machines: ["app"], atMs: 0, optional: true }];
    for (const member of [false, true])
      await simulate((sim) => sim.machine("app", program, { member }), { ...QUIET, members: 2, faults });
    expect(seen).toEqual(["new", "old", "new", "new"]);
  });

  test("random compactions break a watch, but spare the history that the test reads", async () => {
    const run = (readsHistory: boolean) =>
      simulate(
        (sim) => {
          sim.machine(
            "source",
            async ({ client }) => {
              for (let i = 0; i < 15; i++) await sleep(1_000).then(() => client.put("a", ""));
            },
            { faults: false },
          );
          sim.machine("app", async ({ client, signal }) => {
            for await (const _ of client.watch("a", { signal }));
          });
          if (readsHistory) sim.finally((client) => client.get("a", { revision: 2 }));
        },
        { ...QUIET, faults: undefined, kinds: ["compaction"], durationMs: 15_000 },
      );
    expect((await run(false))[0]!.coverage.restarts).toEqual({ app: 1 });
    expect((await run(true))[0]).toMatchObject({
      faults: [],
      coverage: { notSimulated: [expect.stringContaining("compactions")] },
    });
  });

  test("a spared machine waits out the faults of the members", async () => {
    let starts = 0;
    const program: Program = ({ client }) => sleep(++starts * 100).then(() => client.put("a", ""));
    await simulate((sim) => sim.machine("source", program, { faults: false }), {
      ...QUIET,
      faults: [{ kind: "crash", machines: ["n1"], atMs: 0, durationMs: 8_000 }],
    });
    expect(starts).toBe(1);
  });

  test("the listeners of a lock's signal run on the machine", async () => {
    let year = 0;
    const holder: Program = ({ client }) =>
      withLock(client, "lock", ({ signal }) => {
        signal.addEventListener("abort", () => (year ||= new Date().getFullYear()));
        return sleep(12_000);
      });
    await runOne(holder, {
      faults: [{ kind: "partition", machines: ["app"], atMs: 0, on: "lock acquired", durationMs: 11_000 }],
    });
    expect(year).toBe(2028);
  });

  test("the faults of a random run, as a schedule, reproduce the run", async () => {
    const program: Program = async ({ client, signal }) => {
      while (!signal.aborted)
        await withLock(client, "lock", () => client.get("a").then(() => sleep(2_000 * Math.random())));
    };
    const options = { seeds: [15], members: 1, quiet: true, durationMs: 20_000, checks: { determinism: false } };
    const [random] = await simulate((sim) => sim.machines("app", 2, program), options);
    expect(random!.faults.length).toBeGreaterThan(2);
    const faults = JSON.parse(JSON.stringify(random!.faults));
    expect(await simulate((sim) => sim.machines("app", 2, program), { ...options, faults })).toEqual([random]);
  });

  test("random faults have only the given kinds, and spare a machine that opts out", async () => {
    const program: Program = async ({ client, signal }) => {
      while (!signal.aborted) await client.put("a", "").then(() => sleep(1_000));
    };
    const runs = await simulate(
      (sim) => {
        sim.machine("app", program);
        sim.machine("load", program, { faults: false });
      },
      { seeds: 2, members: 1, durationMs: 10_000, kinds: ["unknown"], quiet: true },
    );
    const struck = runs.flatMap(({ faults }) => faults.map(({ kind, machines }) => `${kind} ${machines}`));
    expect(new Set(struck)).toEqual(new Set(["unknown app"]));
  });
});

describe("the story of a failure", () => {
  const storyOf = async (program: Program, fault: Omit<Fault, "machines">): Promise<string> => {
    const simulation = simulate(
      (sim) => {
        sim.machine("app", program);
        sim.finally(() => assert.fail());
      },
      { ...QUIET, faults: [{ ...fault, machines: ["app"] }] },
    );
    return (await failureOf(simulation)).message;
  };

  test("shows the retry of a write, also if several reads come first", async () => {
    const program: Program = async ({ client }) => {
      await client.put("a", "first").catch(() => {});
      for (const key of ["a", "b", "c"]) await client.get(key);
      await client.put("a", "again");
    };
    expect(await storyOf(program, { kind: "unknown", atMs: 0 })).toContain('app puts a = "again"');
  });

  test("names a transaction that only compares", async () => {
    const program: Program = ({ client }) =>
      client
        .txn()
        .if(compare.version("a", "=", 0))
        .else(op.get("a"))
        .commit();
    const story = await storyOf(program, { kind: "pause", atMs: 0, on: "after read" });
    expect(story).toContain("app runs a transaction whose condition holds");
  });

  test("shows a key that has expired with its lease, but not one that was deleted", async () => {
    const program: Program = async ({ client }) => {
      const { lease } = await Session.open(client, { ttl: 5 });
      for (const key of ["deleted", "expired"]) await client.put(key, "", { lease });
      await client.delete("deleted");
    };
    const story = await storyOf(program, {
      kind: "partition",
      atMs: 0,
      on: "after write",
      key: "expired",
      durationMs: 1,
    });
    expect(story).not.toContain("loses");
    expect(await storyOf(program, { kind: "partition", atMs: 1_000, durationMs: 8_000 })).toContain(
      "app loses the key expired",
    );
  });
});

describe("embedded members", () => {
  test("a crash takes down the program and its member together", async () => {
    const members: number[] = [];
    const errors: string[] = [];
    const program: Program = async ({ client, name }) => {
      members.push((await client.members.list()).members.length);
      await sleep(2_000);
      if (name === "app1") await client.put("a", "").catch((error) => errors.push(error.name));
    };
    const faults: Fault[] = [{ kind: "crash", machines: ["app2", "app3"], atMs: 1_000, durationMs: 10_000 }];
    await simulate((sim) => sim.machines("app", 3, program, { member: true }), {
      ...QUIET,
      members: undefined,
      faults,
    });
    expect({ members, errors }).toEqual({ members: [3, 3, 3, 3, 3], errors: ["StoreError"] });
  });

  test.each([false, true])(
    "Node.open({ autopilot: %s }) makes the machines the cluster, which outlives close()",
    async (autopilot) => {
      const names: string[] = [];
      await simulate(
        (sim) => {
          sim.setup((client) => client.put("a", "1"));
          sim.machines("app", 3, async () => {
            await using node = await Node.open({ dir: "never-created", thread: true, autopilot });
            await node.ready();
            await node.client().put(`seen/${node.name}`, (await node.client().getText("a"))!);
          });
          sim.finally(async (client) => {
            names.push(...(await client.members.list()).members.map(({ name }) => name).sort());
            expect((await client.get("seen/", { prefix: true })).count).toBe(3);
          });
        },
        { ...QUIET, members: undefined, durationMs: 10_000 },
      );
      expect(names).toEqual(["app1", "app2", "app3"]);
    },
  );

  test("a pass says so if each Node.open would really be a cluster of its own", async () => {
    const program: Program = () => Node.open({ dir: "never-created" }).then((node) => node.close());
    const [run] = await simulate((sim) => sim.machines("app", 2, program), { ...QUIET, members: undefined });
    expect(run!.coverage.notSimulated).toContainEqual(expect.stringContaining("a cluster of its own"));
  });

  test("with the autopilot, a spare replaces a crashed voter", async () => {
    const voters = new Set<string>();
    const program: Program = async ({ client, signal }) => {
      while (!signal.aborted) {
        const { members } = await client.members.list();
        for (const { name, isLearner } of members) if (!isLearner && name !== "") voters.add(name);
        await sleep(1_000);
      }
    };
    const member = { autopilot: { swapAfterMs: 2_000 } };
    const faults: Fault[] = [{ kind: "crash", machines: ["app1"], atMs: 1_000, durationMs: 8_000 }];
    await simulate((sim) => sim.machines("app", 4, program, { member }), { ...QUIET, members: undefined, faults });
    expect([...voters].sort()).toEqual(["app1", "app2", "app3", "app4"]);
  });
});

describe("`process` on a machine", () => {
  test.each<[string, (exit: () => void) => unknown]>([
    ["its function", (exit) => exit()],
    ["a timer", (exit) => setTimeout(exit, 5)],
    ["a promise that nobody handles", (exit) => void sleep(5).then(exit)],
    ["a listener of a signal", (exit) => AbortSignal.timeout(5).addEventListener("abort", exit)],
  ])("exit() in %s ends only this process, which restarts unless the code is 0", async (_, call) => {
    const seen: string[] = [];
    const codes = [1, 0, 1, 0];
    const program: Program = () => {
      seen.push("starts");
      setTimeout(() => seen.push("timer"), 100);
      call(() => {
        process.exit(codes.shift());
      });
    };
    await runOne(program, { durationMs: 5_000, checks: { idle: false } });
    // The check for determinism repeats the run.
    expect(seen).toEqual(["starts", "starts", "starts", "starts"]);
  });

  test("the lock of a process that has exited expires, also if it embeds a member", async () => {
    for (const member of [false, true]) {
      const holders: string[] = [];
      const program: Program = ({ client, name }) =>
        withLock(client, "lock", () => {
          holders.push(name);
          process.exit(0);
        });
      await simulate((sim) => sim.machines("app", 2, program, { member }), { ...QUIET, durationMs: 60_000 });
      expect(holders.sort()).toEqual(["app1", "app2"]);
    }
  });

  test("SIGTERM arrives at the end of the run, and no listener reaches the real process", async () => {
    const counts = (): number[] =>
      ["SIGTERM", "SIGINT", "uncaughtException"].map((each) => process.listenerCount(each));
    const before = counts();
    const seen: string[] = [];
    await runOne(() => {
      const removed = (): number => seen.push("removed");
      process.on("SIGTERM", removed).off("SIGTERM", removed);
      process.on("SIGINT", removed).on("uncaughtException", removed);
      process.once("SIGTERM", (name) => {
        seen.push(name);
        process.exit(1);
      });
      setInterval(() => {}, 1_000);
    });
    expect({ seen, counts: counts() }).toEqual({ seen: ["SIGTERM"], counts: before });
  });
});

describe("errors of a program", () => {
  test("the program's own listener handles an uncaught error, but not a failed assertion", async () => {
    const throwing = (error: Error) =>
      runOne(() => {
        process.on("unhandledRejection", () => {});
        void Promise.reject(error);
      });
    await throwing(new TypeError("logged"));
    expect(await failureOf(throwing(new assert.AssertionError({ message: "" })))).toMatchObject({ check: "program" });
  });

  test("an error that a fault can cause restarts the program", async () => {
    let starts = 0;
    await runOne(
      () => {
        if (++starts === 1) throw new Error("wrapped", { cause: new StoreError("UNAVAILABLE") });
      },
      { durationMs: 5_000 },
    );
    expect(starts).toBe(2);
  });

  const error = new TypeError("a bug");
  test.each<[string, Program]>([
    ["its function", () => Promise.reject(error)],
    [
      "a timer",
      () =>
        void setTimeout(() => {
          throw error;
        }, 5),
    ],
    ["a promise that nobody handles", () => void sleep(5).then(() => Promise.reject(error))],
    [
      "a listener of a signal",
      () =>
        void sleep(
          10,
          AbortSignal.timeout(5).addEventListener("abort", () => assert.fail(error)),
        ),
    ],
    ["process.nextTick", () => process.nextTick(() => assert.fail(error))],
    ["a microtask", () => queueMicrotask(() => assert.fail(error))],
  ])("any other error from %s fails the test", async (_, program) => {
    expect(await failureOf(runOne(program))).toMatchObject({ check: "program", cause: error, seed: 1 });
  });

  test("a loop that waits for the clock without an await fails the test, and does not hang", async () => {
    const failure = await failureOf(
      runOne(() => {
        for (const until = Date.now() + 5; Date.now() < until;);
      }),
    );
    expect(failure.message).toContain("Synchronous code takes no simulated time");
  });

  test("a client that a module keeps from an earlier run is named as the cause", async () => {
    let shared: ReturnType<typeof connect> | undefined;
    const program: Program = async () => {
      shared ??= connect({ endpoints: "production:7400" });
      await (await shared).put("a", "");
    };
    const failure = await failureOf(runOne(program, { durationMs: 1_000, checks: { idle: false } }));
    expect(failure.message).toContain("app uses a client from an earlier run");
  });
});

test("a SimulatedCluster opens a closed client again under its name", async () => {
  const cluster = await SimulatedCluster.open({ seed: 1, nodes: 1 });
  for (const value of ["1", "2"]) {
    const client = await cluster.client("app");
    await cluster.world.settle(client.put("a", value).then(() => client.close()));
  }
});

test.each<[string, () => Promise<unknown>]>([
  ["there is no entry file", () => simulate((sim) => sim.machine("app", "./missing.js"))],
  ["need an entry file", () => simulate((sim) => sim.machine("app", () => {}, { env: {} }))],
  [
    '"reset" strikes only on',
    () => runOne(() => {}, { faults: [{ kind: "reset", machines: ["app"], atMs: 0, on: "timer" }] }),
  ],
  [
    'there is no machine "ap". The machines are app, n1',
    () => runOne(() => {}, { faults: [{ kind: "pause", machines: ["ap"], atMs: 0 }] }),
  ],
  ["n1 runs no program", () => runOne(() => {}, { faults: [{ kind: "unknown", machines: ["n1"], atMs: 0 }] })],
  ["the scenario has no machine", () => simulate(() => {})],
  ['the name "n1" is taken', () => simulate((sim) => sim.machine("n1", () => {}))],
  [
    'two machines have the name "a1"',
    () => simulate((sim) => [sim.machine("a1", () => {}), sim.machines("a", 1, () => {})]),
  ],
  ["seeds must be a positive integer", () => runOne(() => {}, { seeds: 0 })],
  [
    "turn off fake timers",
    () => {
      vi.useFakeTimers();
      return runOne(() => {}).finally(() => vi.useRealTimers());
    },
  ],
])("BAD_CONFIG: %s", async (message, run) => {
  await expect(run()).rejects.toMatchObject({ code: "BAD_CONFIG", message: expect.stringContaining(message) });
});
