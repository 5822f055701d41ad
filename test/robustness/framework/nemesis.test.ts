import { describe, expect, test } from "vitest";
import { prng } from "../../../src/base/prng.ts";
import { VirtualClock } from "../../../src/testing/virtual-clock.ts";
import { runFor } from "../../support/clock.ts";
import { FAULT_KINDS, type FaultControls, Nemesis } from "./nemesis.ts";

describe("Nemesis", () => {
  function controls(log: string[]): FaultControls {
    return {
      names: ["n1", "n2", "n3"],
      leader: "n2",
      partition: (from, to) => log.push(`cut ${from} ${to}`),
      heal: () => log.push("heal"),
      setLinkFaults: (trouble) => log.push(`trouble ${JSON.stringify(trouble)}`),
      kill: (name, power) => log.push(`kill ${name} ${power}`),
      start: (name) => log.push(`start ${name}`),
      stallDisk: (name, stalled) => log.push(`stall ${name} ${stalled}`),
      pause: (name, paused) => log.push(`pause ${name} ${paused}`),
      transferLeadership: () => log.push("transfer"),
      fillDisk: (name, full) => log.push(`fill ${name} ${full}`),
      setClock: (name, rate, jumpMs) => log.push(`clock ${name} ${rate} ${jumpMs}`),
      compact: () => log.push("compact"),
      corruptDisk: (name) => `${log.push(`damage ${name}`)}`,
      replace: async (name) => void log.push(`replace ${name}`),
      addTemporaryMember: async (durationMs) => void log.push(`visit ${durationMs}`),
      crashCandidate: async () => log.push("crash candidate") > 0,
    };
  }

  async function schedule(seed: number, kinds?: typeof FAULT_KINDS): Promise<{ log: string[]; nemesis: Nemesis }> {
    const clock = new VirtualClock();
    const log: string[] = [];
    const nemesis = new Nemesis({
      clock,
      random: prng(seed),
      controls: controls(log),
      onFault: ({ fault, phase, detail }) => log.push(`${clock.now()} ${fault} ${phase} ${detail}`),
      ...(kinds === undefined ? {} : { kinds }),
    });
    nemesis.start();
    await runFor(clock, 400_000);
    void nemesis.stop();
    await runFor(clock, 100_000);
    return { log, nemesis };
  }

  test("one seed gives one schedule, and each fault kind is injected when all are allowed", async () => {
    const { log, nemesis } = await schedule(3, FAULT_KINDS);
    expect((await schedule(3, FAULT_KINDS)).log).toEqual(log);
    for (const kind of FAULT_KINDS) expect(nemesis.counts.get(kind) ?? 0, kind).toBeGreaterThan(0);
  });

  test("after stop nothing is partitioned, slow, stalled, paused or down", async () => {
    const { log } = await schedule(4);
    const since = (text: string): number => log.lastIndexOf(text);
    expect(since("heal")).toBeGreaterThan(
      Math.max(...["n1", "n2", "n3"].map((n) => log.findLastIndex((l) => l.startsWith(`cut ${n}`)))),
    );
    for (const name of ["n1", "n2", "n3"]) {
      expect(since(`start ${name}`)).toBeGreaterThan(log.findLastIndex((line) => line.startsWith(`kill ${name}`)));
      expect(since(`stall ${name} false`)).toBeGreaterThan(since(`stall ${name} true`));
      expect(since(`pause ${name} false`)).toBeGreaterThan(since(`pause ${name} true`));
    }
  });

  test("seeds differ in the kinds that they allow", async () => {
    const sets = new Set<string>();
    for (let seed = 0; seed < 8; seed++) sets.add((await schedule(seed)).nemesis.kinds.join());
    expect(sets.size).toBeGreaterThan(4);
  });
});
