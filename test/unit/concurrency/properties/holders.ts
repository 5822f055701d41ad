/** Runs the steps that hold a lock, a leadership or a registered key, and checks their guarantees. */
import { StoreError } from "../../../../src/base/errors.ts";
import { putEphemeral } from "../../../../src/concurrency/ephemeral-key.ts";
import { initializeOnce } from "../../../../src/concurrency/initialize-once.ts";
import { Election } from "../../../../src/concurrency/locks/election.ts";
import { withLeadership } from "../../../../src/concurrency/locks/leadership.ts";
import { acquireLock, withLock } from "../../../../src/concurrency/locks/lock.ts";
import { Mutex } from "../../../../src/concurrency/locks/mutex.ts";
import { Session } from "../../../../src/concurrency/session.ts";
import { sleep } from "../../../../src/platform/clock.ts";
import { type Machine, OWN_ERROR, type Scene, TTL, work } from "./scene.ts";
import type { HoldStep, OnceStep, PresentStep } from "./steps.ts";

/** Without faults, a holder is notified of a deletion within this time. */
const PROMPT_MS = 100;

interface Holder {
  readonly queue: string;
  readonly machine: string;
  readonly signal: AbortSignal;
  readonly token: number;
}

export class Holders {
  readonly #scene: Scene;
  readonly #all: Holder[] = [];

  constructor(scene: Scene) {
    this.#scene = scene;
  }

  #acquired(queue: string, { name }: Machine, { signal, token }: Pick<Holder, "signal" | "token">): void {
    const scene = this.#scene;
    for (const other of this.#all) {
      if (other.queue !== queue || signal.aborted || other.signal.aborted) continue;
      const mayNotKnow = !scene.isRunning(other.machine) || scene.deleted.has(other.token) || scene.deleted.has(token);
      scene.require(mayNotKnow, "two holders have signals that have not aborted");
    }
    this.#all.push({ queue, machine: name, signal, token });
    const mustKnowAfter = (ms: number, isExcused: () => boolean): void => {
      scene.world.clock.after(ms, () =>
        scene.require(signal.aborted || isExcused(), `a holder does not know after ${ms} ms that its key is deleted`),
      );
    };
    scene.onDeleted.set(token, () => {
      mustKnowAfter(PROMPT_MS, () => scene.isDisturbed);
      mustKnowAfter(TTL * 1_000, () => !scene.isRunning(name));
    });
  }

  async hold(machine: Machine, { api, holdMs, throws, limit }: HoldStep): Promise<void> {
    const scene = this.#scene;
    const { client } = machine;
    const options = scene.optionsOf(machine, limit);
    let hasRun = false;
    const job = async ({ signal, fencingToken: token }: { signal: AbortSignal; fencingToken: number | undefined }) => {
      hasRun = true;
      this.#acquired("lock", machine, { signal, token: token! });
      await work(machine, holdMs, signal);
      const hasReason = scene.isDisturbed || scene.deleted.has(token!) || options.signal?.aborted === true;
      scene.require(!signal.aborted || hasReason, "a holder lost its lock without a reason");
      if (throws) throw OWN_ERROR;
    };
    if (api === "withLock" || api === "lead") {
      await (api === "lead" ? withLeadership : withLock)(client, "lock", job, { ...options, ttl: TTL }).catch(
        (error: unknown) => {
          scene.require(!hasRun || !isRejected(error), `${api} says "rejected" although its function has run`);
          throw error;
        },
      );
    } else if (api === "acquireLock") {
      await using lock = await acquireLock(client, "lock", { ...options, ttl: TTL });
      await job(lock);
    } else {
      await using session = await Session.open(client, { ...options, ttl: TTL });
      const turn = api === "Mutex" ? new Mutex(session, "lock") : new Election(session, "lock");
      await (turn instanceof Mutex ? turn.lock(options) : turn.campaign(machine.name, options));
      await job(turn);
      await (turn instanceof Mutex ? turn.unlock() : turn.resign());
    }
  }

  async initializeOnce(machine: Machine, { runMs, throws, limit }: OnceStep): Promise<void> {
    const scene = this.#scene;
    const marker = () => scene.events.find(({ kv }) => kv.keyText() === "once")?.kv;
    let hasFinished = false;
    await initializeOnce(
      machine.client,
      "once",
      async ({ signal, fencingToken: token }) => {
        this.#acquired("once", machine, { signal, token });
        const recorded = marker();
        // A run that has lost its lock at once can begin after the record of a later run. `isOwner()` stops its writes.
        scene.require(recorded === undefined || Number(recorded.text()) > token, "a recorded job runs again");
        await sleep(machine.clock, runMs);
        if (throws) throw OWN_ERROR;
        hasFinished = true;
        if (signal.aborted) {
          scene.finalChecks.push(() =>
            scene.require(marker()?.text() !== String(token), "an aborted job was recorded"),
          );
          return;
        }
        scene.finalChecks.push(() => {
          const key = scene.events.find(({ kv }) => kv.createRevision === token)!.kv.keyText();
          const hasExpired = scene.events.some(({ kv, expired }) => expired && kv.keyText() === key);
          const isLost = hasExpired || scene.deleted.has(token);
          scene.require(isLost || marker()?.text() === String(token), "a finished job was not recorded");
        });
      },
      { ...scene.optionsOf(machine, limit), ttl: TTL },
    ).catch((error: unknown) => {
      scene.require(!hasFinished || !isRejected(error), 'initializeOnce says "rejected" although the job has finished');
      throw error;
    });
  }

  async present(machine: Machine, { closeAfterMs, setAfterMs, limit }: PresentStep, id: number): Promise<void> {
    const scene = this.#scene;
    const key = `services/${id}`;
    const here = await putEphemeral(machine.client, key, "first", { ...scene.optionsOf(machine, limit), ttl: TTL });
    const setting =
      setAfterMs === undefined ? undefined : sleep(machine.clock, setAfterMs).then(() => here.set("second"));
    const closing =
      closeAfterMs === undefined ? undefined : sleep(machine.clock, closeAfterMs).then(() => here.close());
    const [set] = await Promise.allSettled([setting, closing]);
    if (closing !== undefined) return;
    // A value is still written after its call has timed out.
    const isSet = set.status === "fulfilled" || StoreError.is(set.reason, "DEADLINE_EXCEEDED");
    scene.require(isSet, "a registered key could not be changed");
    scene.finalChecks.push(async () => {
      const wanted = setting === undefined ? "first" : "second";
      scene.require((await scene.operator.getText(key)) === wanted, "a running process is not registered");
      await here.close();
    });
  }
}

const isRejected = (error: unknown): boolean => StoreError.is(error) && error.outcome === "rejected";
