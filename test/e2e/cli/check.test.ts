/** `check perf`: the verdict on its results, and a short run against a real member. */
import { describe, expect, test } from "vitest";
import { Latencies, LOADS, RateLimiter, verdict } from "../../../src/cli/check-perf/profiles.ts";
import { quorate, start, temporaryDir } from "../../support/cli.ts";

function results(latencies: readonly number[], seconds: number, errors: readonly (readonly [string, number])[] = []) {
  const counted = new Latencies();
  for (const each of latencies) counted.add(each);
  return { latencies: counted, seconds, errors: new Map(errors) };
}

describe("verdict", () => {
  test("passes good results", () => {
    expect(verdict(results([0.1, 0.3], 1), 2)).toEqual({
      passed: true,
      lines: [
        "PASS: Throughput is 3 writes/s",
        "PASS: Slowest request took 0.300000s",
        "PASS: Stddev is 0.100000s",
        "PASS",
      ],
    });
  });

  test("fails on low throughput, high latency and high variance", () => {
    expect(verdict(results([0, 0.6], 1), 10)).toEqual({
      passed: false,
      lines: [
        ...["FAIL: Throughput too low: 3 writes/s", "Slowest request took too long: 0.600000s"],
        ...["Stddev too high: 0.300000s", "FAIL"],
      ],
    });
  });

  test("fails on errors with no successful write", () => {
    expect(verdict(results([], 0, [["etcdserver: no leader", 2]]), 150)).toEqual({
      passed: false,
      lines: [
        ...["FAIL: too many errors", "FAIL: ERROR(etcdserver: no leader) -> 2", "FAIL: Throughput too low: 1 writes/s"],
        ...["PASS: Slowest request took 0.000000s", "PASS: Stddev is 0.000000s", "FAIL"],
      ],
    });
  });

  test("needs more than 90% of the target load", () => {
    expect(verdict(results(Array(90).fill(0), 1), 100).passed).toBe(false);
    expect(verdict(results(Array(91).fill(0), 1), 100).passed).toBe(true);
  });

  test("the loads are etcdctl's", () => {
    expect(Object.keys(LOADS)).toEqual(["s", "small", "m", "medium", "l", "large", "xl", "xLarge"]);
    expect(["s", "m", "l", "xl"].map((name) => Object.values(LOADS[name]!))).toEqual([
      ...[
        [150, 50],
        [1_000, 200],
        [8_000, 500],
        [15_000, 1_000],
      ],
    ]);
  });
});

describe("the write rate limiter", () => {
  function rig(load = LOADS.l!) {
    const clock = { now: 0 };
    let given = 0;
    let ended = 0;
    const rate = new RateLimiter(
      load,
      () => clock.now,
      (now) => now < 10_000,
    );
    const ask = (): void => {
      void rate.acquire().then((goesOn) => {
        if (goesOn) given += 1;
        else ended += 1;
      });
    };
    const pass = async (ms: number): Promise<void> => {
      clock.now += ms;
      rate.release();
      await Promise.resolve();
    };
    return { rate, ask, pass, given: () => given, ended: () => ended };
  }

  test("keeps an even rate, however late the timer fires", async () => {
    const { ask, pass, given } = rig();
    for (let i = 0; i < 500; i++) ask();
    let asked = 500;
    for (const ms of [1, 1, 3, 20, 1, 0.5, 13.5, 60]) {
      await pass(ms);
      for (; asked < given() + 500; asked++) ask();
    }
    expect(given()).toBe(1 + 800);
  });

  test("accumulates at most one unused write per client", async () => {
    const { ask, pass, given } = rig();
    await pass(2_000);
    for (let i = 0; i < 2_000; i++) ask();
    await pass(0);
    expect(given()).toBe(500);
    await pass(10);
    expect(given()).toBe(580);
  });

  test("releases all waiters when it stops", async () => {
    const { ask, pass, given, ended } = rig();
    for (let i = 0; i < 500; i++) ask();
    await pass(10_000);
    expect(given()).toBe(1);
    expect(ended()).toBe(499);
  });
});

test("a short run rejects a prefix with existing keys, prints a verdict and cleans up", async () => {
  const member = start(["server", "--dir", temporaryDir(), "--listen-client-urls", "ws://127.0.0.1:0", "--json"]);
  await member.until(({ stdout }) => stdout.includes("\n"));
  const endpoints = [
    "--endpoints",
    (JSON.parse(member.stdout) as { clientUrl: string }).clientUrl.replace("ws://", ""),
  ];
  const check = (...flags: string[]) => quorate(["check", "perf", "--duration", "2s", ...flags, ...endpoints]);
  expect(await check("--load", "huge")).toEqual({ code: 4, stdout: "", stderr: "Error: unknown load option huge\n" });
  expect(await check("--prefix", "")).toMatchObject({ code: 128, stdout: "" });

  await quorate(["put", "taken/key", "1", ...endpoints]);
  expect(await check("--prefix", "taken/")).toEqual({
    code: 3,
    stdout: "",
    stderr: expect.stringMatching(
      /^Error: prefix "taken\/" has keys\. Delete with `.*quorate del --prefix taken\/` first\n$/,
    ),
  });

  const ran = await check("--load", "s", "--prefix", "mine/", "--auto-compact", "--auto-defrag");
  // The verdict depends on the machine, so accept both.
  const lines = ran.stdout.trimEnd().split("\n");
  const [, at] = /^Compacting with revision (\d+)$/.exec(lines[0]!)!;
  expect(lines[1]).toBe(`Compacted with revision ${at}`);
  expect(lines[2]).toMatch(/^(PASS: Throughput is|FAIL: Throughput too low:) \d+ writes\/s$/);
  expect(lines[3]).toMatch(/^(PASS: Slowest request took|Slowest request took too long:) \d+\.\d{6}s$/);
  expect(lines[4]).toMatch(/^(PASS: Stddev is|Stddev too high:) \d+\.\d{6}s$/);
  expect(lines.slice(5)).toEqual([ran.code === 0 ? "PASS" : "FAIL"]);
  expect(ran.stderr).toMatch(/^--auto-defrag: .*\n$/);
  // 150 writes per second for two seconds, plus the final delete. The rate is never exceeded.
  const writes = Number(at) - 3;
  expect(writes).toBeGreaterThan(20);
  expect(writes).toBeLessThanOrEqual(310);
  expect((await quorate(["get", "", "--prefix", "--keys-only", ...endpoints])).stdout).toBe("taken/key\n\n");
});
