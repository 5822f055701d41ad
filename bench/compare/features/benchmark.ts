/**
 * Each feature through each interface, beside etcd. The cost is the CPU time of the client and all members, which
 * depends little on the disk and on other processes.
 */
import { setTimeout as delay } from "node:timers/promises";
import Table from "cli-table3";
import { connect } from "../../../src/index.ts";
import { childrenSeconds, threadsSeconds } from "../../../test/support/process-stats.ts";
import { stop } from "../../support/scratch.ts";
import { accepted } from "../cluster.ts";
import { type Benchmark, type Comparison, type Running, type Sample, type Sizes, summary } from "../comparison.ts";
import { ROWS, type Row, type Work, warmUp } from "./rows.ts";
import { type Contestant, INTERFACES, type Interface, type Side, startSide } from "./sides.ts";
import { Store } from "./store.ts";

const NAME = "features";
/** Each call of the command line starts a process, so it makes only the first calls of a row. */
const COMMANDS = 2;
/** The interval of quorate's flushes. etcd's is shorter, but both must wait equally long, because their heartbeats count. */
const FLUSH_MS = 1_000;
/** Processes are idle if they take less than this share of one CPU, for `IDLE_MS`. */
const IDLE_SHARE = 0.25;
const IDLE_MS = 20;
const IDLE_WAIT_MS = 5_000;
/** V8 compiles a row's code, and caches fill, in these first rounds. The table shows only the very first, separately. */
const WARM_ROUNDS = 4;
const WORST_CELLS = 10;
/** Only for the estimate of the duration. */
const CELL_SECONDS = 0.5;

const nameOf = ({ feature, isLarge }: Row): string => `${isLarge ? "large" : "small"}-${feature}`;
const coldNameOf = (row: Row): string => `cold-${nameOf(row)}`;
const COLUMNS = Object.keys(INTERFACES) as Interface[];

export const features: Benchmark = {
  name: NAME,
  title: "each feature through each interface: etcd's CPU time divided by quorate's, for the client and three members",
  columns: [],
  seconds: ({ sizes }) => rowsOf(sizes).length * secondsOfRow(sizes),
  run: async (comparison) => {
    const { scratch, sizes } = comparison;
    const contenders = ["quorate", "etcd"].flatMap((name) =>
      comparison.contenders.filter((each) => each.name === name),
    );
    await comparison.withClusters(contenders, 3, async (running) => {
      if (running.length < 2) throw new Error("it needs both quorate and etcd");
      const [ours, etcd] = [await open(running[0]!, sizes), await open(running[1]!, sizes)];
      const sides: Side[] = [];
      try {
        for (const name of withReferences(columnsOf(sizes))) sides.push(await startSide(scratch, name, ours, etcd));
        for (const side of sides.filter(({ isCommand }) => !isCommand)) {
          await accepted(() => lead(side));
          await side.ask(JSON.stringify(await warmUp(side.store)));
          await side.ask("");
        }
        for (const row of rowsOf(sizes)) {
          await comparison.attempt(nameOf(row), () => runRow(comparison, row, sides));
          const ratios = cellsOf(comparison.samples, row).map(({ column, ratio }) => `${column} ${short(ratio)}`);
          comparison.progress?.done(secondsOfRow(sizes), `${nameOf(row)}: ${ratios.join(", ")}`);
        }
      } finally {
        await Promise.all([ours.store.client.close(), etcd.store.client.close()]);
        await Promise.all(sides.map(({ child }) => stop(child, "SIGKILL")));
      }
    });
  },
  table,
};

function chosen<T>(all: readonly T[], names: readonly string[] | undefined, namesOf: (item: T) => string[]): T[] {
  const known = new Set(all.flatMap(namesOf));
  const unknown = names?.find((name) => !known.has(name));
  if (unknown !== undefined) throw new Error(`unknown name ${unknown}: choose from ${[...known].join(", ")}`);
  return all.filter((item) => names === undefined || namesOf(item).some((name) => names.includes(name)));
}

const rowsOf = ({ features }: Sizes): Row[] =>
  chosen(ROWS, features, (row) => [row.isLarge ? "large" : "small", row.feature, nameOf(row)]);
const columnsOf = ({ interfaces }: Sizes): Interface[] => chosen(COLUMNS, interfaces, (name) => [name]);
const secondsOfRow = (sizes: Sizes): number => (WARM_ROUNDS + sizes.rounds) * columnsOf(sizes).length * CELL_SECONDS;
const withReferences = (columns: readonly Interface[]) => new Set(columns.flatMap((name) => [name, INTERFACES[name]]));

async function open({ contender, cluster }: Running, { seed }: Sizes): Promise<Contestant> {
  const protocol = contender.name === "etcd" ? "etcd" : "quorate";
  const endpoints = cluster.members.map(({ endpoint }) => endpoint);
  const client = await connect({ endpoints, protocol, timeoutMs: 60_000 });
  return { contender, store: new Store(cluster, client, protocol, seed) };
}

async function runRow(comparison: Comparison, row: Row, all: readonly Side[]): Promise<void> {
  const names = withReferences(columnsOf(comparison.sizes).filter((name) => !row.without?.includes(name)));
  for (let round = -WARM_ROUNDS; round < comparison.sizes.rounds; round++) {
    // Each command is a new process, which never gets warm.
    const sides = all.filter(({ name, isCommand }) => names.has(name) && (round >= 0 || !isCommand));
    const prepared: Work[] = [];
    if (row.flushes) {
      // The flush of what the preparations write must not count.
      for (const { store } of sides) prepared.push(await row.prepare(store));
      await delay(FLUSH_MS);
    }
    for (const [i, side] of sides.entries()) {
      const work = prepared[i] ?? (await row.prepare(side.store));
      const metrics = await measure(side, work, all, row.flushes ? FLUSH_MS : 0);
      if (round >= 0) comparison.add(NAME, nameOf(row), side.name, metrics);
      else if (round === -WARM_ROUNDS) comparison.add(NAME, coldNameOf(row), side.name, metrics);
    }
  }
}

async function measure(side: Side, work: Work, all: readonly Side[], flushMs: number): Promise<Sample["metrics"]> {
  const { store, child } = side;
  await accepted(() => lead(side));
  const calls = side.isCommand ? work.calls.slice(0, COMMANDS) : work.calls;
  await side.ask(JSON.stringify({ calls, callers: work.callers }));
  const embedding = all.filter(({ name }) => name === "embedded" || name === "thread");
  const members = store.cluster.members.map((own) => embedding.find(({ member }) => member === own)?.child ?? own);
  const pids = new Set([child.pid!, ...members.map(({ pid }) => pid!)]);

  const [before, clientBefore] = [await cpuMsWhenIdle(pids), cpuMs([child.pid!])];
  const startedAt = performance.now();
  const [size, added] = await Promise.all([side.ask(""), work.meanwhile?.()]);
  const elapsedMs = performance.now() - startedAt;
  await using learner = added;
  const wanted = work.size * calls.length;
  if (calls[0]?.op === "snapshot" ? size < wanted : size !== wanted) {
    throw new Error(`${side.name}: the results have the size ${size}, and not ${wanted}`);
  }
  if (learner !== undefined) pids.add(learner.member.pid);
  await delay(flushMs);
  return { cpuMs: (await cpuMsWhenIdle(pids)) - before, clientMs: cpuMs([child.pid!]) - clientBefore, elapsedMs };
}

/** Makes the side's member the leader. */
async function lead({ store: { client }, member }: Side): Promise<void> {
  const { header, leader } = await client.status(member.endpoint);
  if (leader === header.memberId) return;
  await client.moveLeader(header.memberId);
  // A new leader serves reads once it has committed an entry.
  await client.get("none");
}

/** With the commands that the processes have run. */
function cpuMs(pids: Iterable<number>): number {
  return 1_000 * [...pids].reduce((sum, pid) => sum + threadsSeconds(pid) + childrenSeconds(pid), 0);
}

/** Followers and garbage collectors still work after the last response. */
async function cpuMsWhenIdle(pids: ReadonlySet<number>): Promise<number> {
  const limit = performance.now() + IDLE_WAIT_MS;
  for (let before = cpuMs(pids); ;) {
    await delay(IDLE_MS);
    const now = cpuMs(pids);
    if (now - before < IDLE_SHARE * IDLE_MS || performance.now() > limit) return now;
    before = now;
  }
}

interface Cell {
  readonly row: Row;
  readonly column: Interface;
  readonly ratio: number;
  readonly times: string;
}

function cellsOf(samples: readonly Sample[], row: Row, name = nameOf(row)): Cell[] {
  // V8 and Go collect garbage only in some rounds, and that may double a round. A median would count all of it or none.
  const ms = (side: string, metric = "cpuMs") => summary(samples, NAME, name, side, metric)?.mean;
  const text = (side: string) => `${Math.round(ms(side)!)} ms (client ${Math.round(ms(side, "clientMs")!)})`;
  return COLUMNS.flatMap((column) => {
    const [ours, theirs] = [ms(column), ms(INTERFACES[column])];
    if (ours === undefined || theirs === undefined) return [];
    return [{ row, column, ratio: theirs / ours, times: `${text(column)}, beside ${text(INTERFACES[column])}` }];
  });
}

const short = (ratio: number): string => ratio.toFixed(ratio < 1 ? 2 : 1);

function matrixOf(cells: readonly Cell[]): string {
  const columns = COLUMNS.filter((name) => cells.some(({ column }) => column === name));
  const matrix = new Table({ head: ["small / large", ...columns], style: { head: [], border: [], compact: true } });
  for (const feature of new Set(cells.map(({ row }) => row.feature))) {
    const ratioOf = (column: Interface, isLarge: boolean): string => {
      const cell = cells.find((it) => it.column === column && it.row.feature === feature && it.row.isLarge === isLarge);
      return cell === undefined ? "-" : short(cell.ratio);
    };
    matrix.push([feature, ...columns.map((column) => `${ratioOf(column, false)} / ${ratioOf(column, true)}`)]);
  }
  return matrix.toString();
}

function table(samples: readonly Sample[]): string {
  const cells = ROWS.flatMap((row) => cellsOf(samples, row));
  const cold = matrixOf(ROWS.flatMap((row) => cellsOf(samples, row, coldNameOf(row))));
  // The command line has a list of its own, because the start of Node.js would fill the list.
  const worst = [false, true].flatMap((isCommand) =>
    cells
      .filter(({ row, column }) => row.isLarge && (column === "cli") === isCommand)
      .sort((a, b) => a.ratio - b.ratio)
      .slice(0, isCommand ? WORST_CELLS / 2 : WORST_CELLS)
      .map(({ row, column, ratio, times }) => `  ${short(ratio)} x  ${row.feature}, ${column}: ${times}`),
  );
  return [matrixOf(cells), "The first round of each row:", cold, "The worst with a large input:", ...worst].join("\n");
}
