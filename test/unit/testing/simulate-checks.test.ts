/** The built-in checks of `simulate`: what they report, what they must not report, and how a failure is told. */
import { readFileSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { dirname } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { describe, expect, test, vi } from "vitest";
import {
  acquireLock,
  compare,
  Election,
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
const ONCE: SimulateOptions = { seeds: 1, members: 1, durationMs: 0, checks: { determinism: false } };
const paused = (program: Program, options: SimulateOptions = {}) =>
  simulate((sim) => sim.machines("app", 2, program), { ...ONCE, faults: [PAUSE], ...options });

describe("an unfenced write", () => {
  const underMutex: Program = async ({ client }) => {
    const app = client.namespace("app/");
    await using session = await Session.open(app, { ttl: 10 });
    const mutex = new Mutex(session, "lock");
    await mutex.lock();
    await app.put("report", "<b>");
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
      ({ client }) => withLock(client, "lock", () => client.txn().then(op.put("a", "")).commit()),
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
      ' M puts app/report = "<b>"',
      " M resumes",
      ' M puts app/report = "<b>"',
    ]);
    expect(message).toContain("QUORATE_SEED=1 npx vitest run test/unit/testing/simulate-checks.test.ts");
    expect(dirname(timeline!)).toBe(timelineDir);
    const html = readFileSync(timeline!, "utf8");
    for (const bar of ["pause", "held", "stale"]) expect(html).toContain(`class="bar ${bar}"`);
    expect(html).toContain("app/report = &#34;&#60;b&#62;&#34;");
  });
});

describe("two leaders", () => {
  const everySecond = async (signal: AbortSignal, step: () => unknown = () => {}): Promise<void> => {
    while (!signal.aborted) await sleep(1_000).then(step);
  };

  test.each<[string, Program]>([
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
    ["app throws", ({ client }) => client.put("a", "", { signal: AbortSignal.abort() })],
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
