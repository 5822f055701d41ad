/** Runs `stm` steps, and compares what their functions saw with a sequential model: the store's history. */
import { StoreError } from "../../../../src/base/errors.ts";
import { stm } from "../../../../src/concurrency/stm.ts";
import { sleep } from "../../../../src/platform/clock.ts";
import { type Machine, OWN_ERROR, type Scene } from "./scene.ts";
import type { StmStep } from "./steps.ts";

/** One run of a function. `value` is what it writes, and no other run writes the same. */
interface Run {
  readonly value: string;
  readonly saw: (readonly [key: string, value: string | undefined])[];
}

export const stmKey = (key: number): string => `stm/${key}`;

export async function runStm(scene: Scene, machine: Machine, step: StmStep, id: number): Promise<void> {
  const runs: Run[] = [];
  const end = await stm(
    machine.client,
    async (tx) => {
      const run: Run = { value: `${id}.${runs.length}`, saw: [] };
      runs.push(run);
      await Promise.all(
        step.reads.map(async ({ key, delayMs }) => {
          await sleep(machine.clock, delayMs);
          run.saw.push([stmKey(key), await tx.getText(stmKey(key))]);
        }),
      );
      for (const key of step.writes) tx.put(stmKey(key), run.value);
      if (step.throws) throw OWN_ERROR;
    },
    { isolation: step.isolation, ...scene.optionsOf(machine, step.limit) },
  ).then(
    ({ header }) => header.revision,
    (error: unknown) => {
      if (StoreError.is(error)) return error.outcome;
      if (error !== OWN_ERROR) throw error;
      return "rejected";
    },
  );
  scene.finalChecks.push(() => check(scene, step, runs, end));
}

/** `end` is the revision of the commit, or the outcome of the error. */
function check(scene: Scene, { isolation, writes }: StmStep, runs: readonly Run[], end: number | string): void {
  const puts = scene.events.map(({ kv }) => kv).filter((kv) => kv.keyText().startsWith("stm/"));
  const valueAt = (key: string, revision: number) =>
    puts.findLast((kv) => kv.keyText() === key && kv.modRevision <= revision)?.text();
  const revisions = [0, ...puts.map(({ modRevision }) => modRevision)];
  const snapshotsOf = (saw: Run["saw"]) =>
    revisions.filter((at) => saw.every(([key, seen]) => valueAt(key, at) === seen));

  for (const { saw } of runs) {
    scene.require(
      saw.every((read) => snapshotsOf([read]).length > 0),
      "an stm read a value that was never committed",
    );
    scene.require(
      isolation === "ReadCommitted" || saw.every(([key, seen]) => seen === saw.find(([first]) => first === key)![1]),
      "an stm read two versions of one key",
    );
    scene.require(
      !isolation.startsWith("Serializable") || snapshotsOf(saw).length > 0,
      "an stm saw a state that never existed",
    );
  }

  const written = puts.filter((kv) => runs.some(({ value }) => value === kv.text()));
  const last = runs.at(-1);
  const at = written[0]?.modRevision;
  const isWhole =
    written.length === writes.length && written.every((kv) => kv.modRevision === at && kv.text() === last?.value);
  if (typeof end === "number")
    scene.require(isWhole && (at ?? end) === end, "an acknowledged stm was not written once");
  else if (end === "rejected") scene.require(at === undefined, "a rejected stm was written");
  else scene.require(at === undefined || isWhole, "an stm was written in part, or twice");

  const before = at === undefined ? end : at - 1;
  if (typeof before !== "number" || last === undefined || isolation === "ReadCommitted") return;
  scene.require(
    last.saw.every(([key, seen]) => valueAt(key, before) === seen),
    "an stm lost an update: it committed after a key that it had read was changed",
  );
}

export async function runWideStm(scene: Scene, { client }: Machine, id: number): Promise<void> {
  const keys = Array.from({ length: 128 }, (_, i) => `wide/${id}/${i}`);
  await stm(
    client,
    async (tx) => {
      for (const key of keys) tx.put(key, `${await tx.getText(key)}`);
    },
    { prefetch: keys },
  ).catch((error: unknown) => scene.require(!StoreError.is(error, "TOO_MANY_OPS"), "an stm of 128 keys was rejected"));
}
