/** The built-in checks of `simulate`: what they report, what they must not report, and how a failure is told. */
import { readFileSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { dirname } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { describe, expect, test, vi } from "vitest";
import {
  acquireLock,
  compare,
  Election,
  initializeOnce,
  Mutex,
  op,
  Session,
  withLeadership,
  withLock,
  withSemaphore,
} from "../../../src/index.ts";
import {
  type Fault,
  type Program,
  type SimulateOptions,
  type Simulation,
  simulate,
} from "../../../src/testing/index.ts";
import { temporaryDir } from "../../support/directory.ts";
import { failureOf, withOwnSeeds } from "../../support/simulation.ts";

withOwnSeeds();

/** The first holder is paused for longer than the TTL. */
const PAUSE: Fault = { kind: "pause", machines: ["app1", "app2"], atMs: 0, on: "lock acquired", durationMs: 14_000 };
const ONCE: SimulateOptions = { seeds: 1, members: 1, durationMs: 0, quiet: true, checks: { determinism: false } };
const paused = (program: Program, options: SimulateOptions = {}) =>
  simulate((sim) => sim.machines("app", 2, program), { ...ONCE, faults: [PAUSE], ...options });

describe("an unfenced write", () => {
  const underMutex: Program = async ({ client, name }) => {
    const app = client.namespace("app/");
    await using session = await Session.open(app, { ttl: 10 });
    const mutex = new Mutex(session, "lock");
    await mutex.lock();
    await app.put("report", `<b>${name}`);
  };

  test.each<[string, Program]>([
    ["under a Mutex in a namespace", underMutex],
    [
      "of a new key in a range that the next holder reads",
      async ({ client }) => {
        await using _ = await acquireLock(client, "lock");
        if ((await client.get("seats/", { prefix: true })).count < 2)
          await client.put(`seats/${crypto.randomUUID()}`, "");
      },
    ],
    [
      "in a transaction without a condition",
      ({ client, name }) => withLock(client, "lock", () => client.txn().then(op.put("a", name)).commit()),
    ],
  ])("is reported %s", async (_, program) => {
    expect(await failureOf(paused(program))).toMatchObject({
      check: "unfencedWrite",
      message: expect.stringContaining("isOwner()"),
    });
  });

  test.each<[string, Program]>([
    [
      "a write with another condition",
      ({ client }) =>
        withLock(client, "lock", () =>
          client
            .txn()
            .if(compare.version("a", "<", 9))
            .then(op.put("a", ""))
            .commit(),
        ),
    ],
    [
      "a job that writes a constant",
      ({ client }) => initializeOnce(client, "setup", async () => void (await client.put("limit", "9"))),
    ],
    ["a write under a semaphore", ({ client }) => withSemaphore(client, "slots", 2, () => client.put("cache", ""))],
    [
      "a key that only this machine uses",
      ({ client, name }) => withLock(client, "lock", () => client.put(`status/${name}`, "")),
    ],
    [
      "another task, whose keys the holder reads",
      async ({ client }) => {
        const produce = async (): Promise<void> => {
          for (let i = 0; i < 8; i++) await sleep(700).then(() => client.put(`jobs/${crypto.randomUUID()}`, ""));
        };
        const consume = () =>
          withLock(client, "lock", () => sleep(1_000).then(() => client.get("jobs/", { prefix: true })));
        await Promise.all([produce(), consume()]);
      },
    ],
  ])("is not reported for %s", async (_, program) => {
    expect((await paused(program))[0]?.faults).toEqual([PAUSE]);
  });

  test("commitAndRelease is fenced, and its deletes are neither writes nor a lost lock", async () => {
    const program: Program = async ({ client, name }) => {
      const app = client.namespace("app/");
      const commit = withLock(app, ["a", "b"], (lock) => lock.commitAndRelease(op.put("report", name)));
      await commit.catch((error: unknown) => expect(error).toMatchObject({ code: "SESSION_LOST" }));
    };
    const [calm] = await paused(program, { faults: [] });
    expect(calm!.coverage.unfencedWrite).toEqual({ "app/report": true });
    expect(calm!.coverage.locks["app/a"]).toMatchObject({ acquired: 2, lost: 0 });
    const [late] = await paused(program, { faults: [{ ...PAUSE, on: "before write" }] });
    expect(late!.coverage.unfencedWrite).toEqual({ "app/report": true });
    expect(late!.coverage.locks["app/a"]).toMatchObject({ acquired: 2, lost: 1 });
  });

  test("a lost update is reported although the key is also written without the lock, and any other write is named", async () => {
    const program =
      (reads: boolean): Program =>
      async ({ client, name }) => {
        await client.put("count", "");
        await withLock(client, "lock", async () => {
          await sleep(1_000, reads && (await client.get("count")));
          await client.put("count", name);
        });
      };
    const faults: Fault[] = [{ ...PAUSE, on: "timer" }];
    expect(await failureOf(paused(program(true), { faults, durationMs: 2_000 }))).toMatchObject({
      check: "unfencedWrite",
    });
    const [run] = await paused(program(false), { faults, durationMs: 2_000 });
    expect(run!.coverage.unfencedWrite).toEqual({ count: expect.stringContaining("also written without the lock") });
  });

  test("a late delete is reported only if another holder has written the key since", async () => {
    const lateDelete = (isWrittenAgain: boolean) =>
      simulate(
        (sim) => {
          let holders = 0;
          sim.setup((client) => client.put("job", "old"));
          sim.machines("app", 2, ({ client }) =>
            withLock(client, "lock", async () => {
              if (++holders === 1) await client.delete("job");
              else await (isWrittenAgain ? client.put("job", "new") : client.get("job"));
            }),
          );
        },
        { ...ONCE, faults: [{ ...PAUSE, on: "before write" }] },
      );
    await lateDelete(false);
    expect(await failureOf(lateDelete(true))).toMatchObject({ check: "unfencedWrite" });
  });

  test("a lock is listed as not judged if it guards a point, an HTTP request or nothing that a check sees", async () => {
    const [run] = await simulate(
      (sim) => {
        sim.machine("db", () => createServer((_, response) => response.end()).listen(80));
        sim.machines("app", 2, async ({ client, name }) => {
          await withLock(client, "http", () => fetch("http://db"));
          await withLock(client, "point", () => sim.point("db.set"));
          await withLock(client, "memory", () => sleep(10));
          await withLock(client, "store", () => client.put("key", name));
        });
      },
      { ...ONCE, faults: [] },
    );
    expect(run!.coverage.unfencedWrite).toEqual({
      "requests under http": expect.stringContaining("no check sees"),
      "requests under point": expect.stringContaining("no check sees"),
      "writes under memory": expect.stringContaining("write no key"),
      key: "no machine has lost the lock and written it",
    });
  });

  test("is found by random faults, although the start-up code has written many folders", async () => {
    const program: Program = async ({ client, name, signal }) => {
      for (const folder of ["config", "schema", "servers"]) await client.put(`${folder}/${name}`, "");
      for (; !signal.aborted; await sleep(1_000))
        await withLock(client, "lock", () => client.put("report", `${name} ${performance.now()}`));
    };
    // These seeds are quiet once the start-up code has got the faults of their focus, which is no pause.
    const options = { ...ONCE, seeds: [3, 23, 43, 6, 26, 46], durationMs: 30_000 };
    const failure = await failureOf(simulate((sim) => sim.machines("app", 3, program), options));
    expect(failure.check).toBe("unfencedWrite");
  });

  test("is not reported if the check is off", async () => {
    await paused(underMutex, { checks: { unfencedWrite: false, determinism: false } });
  });

  test("is told as a story, with a replay command and a timeline", async () => {
    const timelineDir = temporaryDir();
    const { message, timeline } = await failureOf(paused(underMutex, { timelineDir }));
    expect(
      message
        .replaceAll(/ *\d+\.\d{3} s +/g, " ")
        .replaceAll(/app[12]/g, "M")
        .split("\n")
        .slice(0, 10),
    ).toEqual([
      'seed 1: unfenced write: M writes app/report after it has lost the lock "app/lock"',
      "",
      "What happens:",
      ' M acquires the lock "app/lock"',
      "> M pauses for 14 s, right after it has acquired it",
      ' M loses the lock "app/lock"',
      ' M acquires the lock "app/lock"',
      ' M puts app/report = "<b>M"',
      " M resumes",
      ' M puts app/report = "<b>M"',
    ]);
    expect(message).toContain("QUORATE_SEED=1 npx vitest run test/unit/testing/simulate-checks.test.ts");
    expect(dirname(timeline!)).toBe(timelineDir);
    const html = readFileSync(timeline!, "utf8");
    for (const bar of ["pause", "held", "lost"]) expect(html).toContain(`class="bar ${bar}"`);
    expect(html).toContain("app/report = &#34;&#60;b&#62;app");
  });
});

describe("two leaders", () => {
  const everySecond = async (signal: AbortSignal, step: () => unknown = () => {}): Promise<void> => {
    while (!signal.aborted) await sleep(1_000).then(step);
  };

  /** A leader whose function returns when it is deposed, and leaves `start`'s work behind. */
  const leaving =
    (start: (step: () => unknown, lost: AbortSignal) => unknown): Program =>
    ({ client, signal }) =>
      withLeadership(
        client,
        "boss",
        async ({ signal: lost }) => {
          start(() => client.get("spec"), lost);
          await new Promise((resolve) => (lost.aborted ? resolve(0) : lost.addEventListener("abort", resolve)));
        },
        { signal },
      );

  test.each<[string, Program]>([
    ["an interval that is left behind", leaving((step) => setInterval(step, 1_000))],
    ["a loop that is left behind", leaving((step) => everySecond(new AbortController().signal, step))],
    [
      "an Election",
      async ({ client, signal }) => {
        await new Election(await Session.open(client, { ttl: 10 }), "boss").campaign("");
        await everySecond(signal);
      },
    ],
    [
      "a leader that follows a watch",
      ({ client, signal }) =>
        Promise.all([
          everySecond(signal, () => client.put("tick", "")),
          withLeadership(client, "boss", async () => {
            for await (const _ of client.watch("tick", { signal }));
          }),
        ]),
    ],
  ])("are reported for %s", async (_, program) => {
    expect(await failureOf(paused(program))).toMatchObject({
      check: "twoLeaders",
      message: expect.stringContaining("`signal`"),
    });
  });

  test.each<[string, Program]>([
    ["an interval that looks at the signal", leaving((step, lost) => setInterval(() => lost.aborted || step(), 1_000))],
    [
      "a former leader that reads the same key as a follower",
      async ({ client, signal }) => {
        const read = () => client.get("spec");
        const session = await Session.open(client, { ttl: 10 });
        await new Election(session, "boss").campaign("");
        await everySecond(AbortSignal.any([signal, session.signal]), read);
        await session.close();
        await everySecond(signal, read);
      },
    ],
    [
      "a leader that sleeps long, beside another task",
      ({ client, signal }) =>
        Promise.all([
          everySecond(signal, () => client.get("a")),
          withLeadership(client, "boss", () => sleep(28_000), { signal }),
        ]),
    ],
    [
      "a leader that finishes a fenced batch",
      ({ client, signal }) =>
        withLeadership(
          client,
          "boss",
          async ({ isOwner }) => {
            for (let i = 0; i < 15; i++)
              await sleep(1_000).then(() => client.txn().if(isOwner()).then(op.put("a", "")).commit());
          },
          { signal },
        ),
    ],
  ])("are not reported for %s", async (_, program) => {
    expect((await paused(program))[0]?.faults).toEqual([PAUSE]);
  });
});

describe("a run that does next to nothing", () => {
  test.each<[string, Program]>([
    ["The programs return at once", () => {}],
    ["a promise that never settles", ({ client }) => client.get("a").then(() => new Promise(() => {}))],
    ["app throws", ({ client }) => sleep(1_500).then(() => client.put("a", "", { signal: AbortSignal.abort() }))],
  ])("is reported: %s", async (advice, program) => {
    const failure = await failureOf(
      simulate((sim) => sim.machine("app", program), { ...ONCE, durationMs: 2_000, faults: [] }),
    );
    expect(failure).toMatchObject({ check: "idle", message: expect.stringContaining(advice) });
  });

  test("is not reported for one request whose result the test checks", async () => {
    await simulate((sim) => {
      sim.machine("app", ({ client }) => client.put("a", "1"));
      sim.finally(async (client) => expect(await client.getText("a")).toBe("1"));
    }, ONCE);
  });
});

describe("a pass that would have tested nothing", () => {
  const busy: Program = ({ client, signal }) => everyHalfSecond(signal, () => client.put("a", ""));
  async function everyHalfSecond(signal: AbortSignal, step: () => unknown): Promise<void> {
    while (!signal.aborted) await sleep(500).then(step);
  }
  const options = { ...ONCE, durationMs: 5_000, faults: [] };

  test("a crash loop fails, but a program that comes up after some attempts passes", async () => {
    const failing = (times: number) =>
      simulate((sim) => {
        let starts = 0;
        sim.machine("app", async (machine) => {
          await machine.client.get("config");
          console.error("no config");
          return ++starts > times ? busy(machine) : process.exit(1);
        });
      }, options);
    expect(await failureOf(failing(Infinity))).toMatchObject({
      check: "crashLoop",
      message: expect.stringContaining("no config"),
    });
    expect((await failing(3))[0]!.coverage.restarts).toEqual({ app: 3 });
  });

  test("a schedule fails if no fault strikes, and warns if only some do", async () => {
    const dead: Fault = { kind: "unknown", machines: ["app"], atMs: 0, key: "renamed/" };
    const under = (...faults: Fault[]) => simulate((sim) => sim.machine("app", busy), { ...options, faults });
    expect(await failureOf(under(dead))).toMatchObject({
      check: "schedule",
      message: expect.stringContaining("renamed/"),
    });
    using warn = vi.spyOn(process, "emitWarning").mockImplementation(() => {});
    await under({ ...dead, optional: true });
    await under(dead, { ...dead, key: "a" });
    expect(warn.mock.calls).toEqual([[expect.stringContaining("renamed/")]]);
  });

  test("sometimes() fails only if no seed reaches the state", async () => {
    const scenario = (sim: Simulation): void => {
      sim.machine("app", busy);
      sim.sometimes("the second seed", async () => sim.seed === 2);
      sim.finally(() => sim.sometimes("the end", true));
    };
    expect(await failureOf(simulate(scenario, options))).toMatchObject({
      check: "sometimes",
      message: expect.stringContaining('no seed reaches "the second seed"\n'),
    });
    await simulate(scenario, { ...options, seeds: 2 });
  });

  test("a timer for a time of day is reached, and the summary names a timer that never fires", async () => {
    const DAY = 86_400_000;
    const fired: string[] = [];
    const program: Program = (machine) => {
      setTimeout(() => fired.push(new Date().toISOString().slice(0, 16)), DAY - ((Date.now() - 3 * 3_600_000) % DAY));
      setInterval(() => {}, 3_600_000);
      return busy(machine);
    };
    using log = vi.spyOn(console, "log").mockImplementation(() => {});
    const run = (more: SimulateOptions) =>
      simulate((sim) => sim.machine("app", program), { ...ONCE, durationMs: 8_000, ...more });
    await run({ kinds: [], seeds: 2, quiet: false });
    expect(log.mock.calls).toEqual([
      [expect.stringMatching(/never fired: +the timer of app at test\S+checks.test.ts:\d+ \(waits 1.0 h\)$/)],
    ]);
    await run({ faults: [], startTime: "2030-01-01T02:59:59Z" });
    expect(fired).toEqual(["2028-11-15T03:00", "2028-11-15T03:00", "2030-01-01T03:00"]);
  });

  test("so is each job that a scheduler starts from one line", async () => {
    const fired = new Set<number>();
    const program: Program = (machine) => {
      for (const ms of [10_000, 3_600_000, 86_400_000])
        setTimeout(() => fired.add(ms), ms === 10_000 ? ms : ms - (Date.now() % ms));
      return busy(machine);
    };
    await simulate((sim) => sim.machine("app", program), { ...ONCE, durationMs: 12_000, kinds: [] });
    expect(fired.size).toBe(3);
  });
});

describe("a run that is not deterministic", () => {
  const options = { ...ONCE, faults: [], checks: {} };

  test("is reported if a program waits for real I/O", async () => {
    const program: Program = async ({ client }) => {
      await readFile("package.json");
      await client.put("a", "");
    };
    const failure = await failureOf(
      simulate((sim) => sim.machine("app", program), { ...options, durationMs: 600_000 }),
    );
    expect(failure).toMatchObject({
      check: "determinism",
      message: expect.stringContaining("app has started a file operation"),
    });
  });

  test("passes with a note if only its values differ", async () => {
    let id = 0;
    const program: Program = ({ client }) => client.put("a", `${id++}`);
    const [run] = await simulate((sim) => sim.machine("app", program), { ...options, checks: { idle: false } });
    expect(run!.coverage.notSimulated).toEqual([expect.stringContaining("two runs of one seed send different bytes")]);
  });

  test("is reported if state survives from one run to the next", async () => {
    let delayMs = 0;
    const program: Program = ({ client }) => sleep(++delayMs).then(() => client.put("a", ""));
    const failure = await failureOf(simulate((sim) => sim.machine("app", program), options));
    expect(failure).toMatchObject({
      check: "determinism",
      message: expect.stringContaining("Create all state inside"),
    });
  });
});

test("QUORATE_SEED runs only that seed, and only then do machines print", async () => {
  const scenario = (sim: Simulation): void => sim.machine("app", () => console.log("seed %d", sim.seed));
  const options = { ...ONCE, seeds: 2, faults: [], checks: { idle: false } };
  using log = vi.spyOn(console, "log").mockImplementation(() => {});
  await simulate(scenario, options);
  vi.stubEnv("QUORATE_SEED", "7");
  const runs = await simulate(scenario, options).finally(() => vi.stubEnv("QUORATE_SEED", ""));
  expect(runs.map(({ seed }) => seed)).toEqual([7]);
  expect(log.mock.calls).toEqual([[expect.stringMatching(/^0\.\d+ s app: seed 7$/)]]);
});
