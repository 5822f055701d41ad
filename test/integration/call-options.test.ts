/** No call that waits ignores `signal` or `timeoutMs` silently. */
import { getEventListeners } from "node:events";
import { pathToFileURL } from "node:url";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import {
  acquireLock,
  ConfigWatcher,
  listBackups,
  op,
  putEphemeral,
  Session,
  snapshotStatus,
  stm,
} from "../../src/index.ts";
import { temporaryDir } from "../support/directory.ts";
import { Stage } from "../support/lock-member.ts";
import { openNode } from "../support/node.ts";

const ABORTED = { signal: AbortSignal.abort() };

describe("commit()", () => {
  test("writes nothing if its signal or that of txn() has aborted, and leaves no listener", async () => {
    const client = (await openNode()).client();
    const live = { signal: new AbortController().signal };
    for (const [ofTxn, ofCommit] of [
      [{}, ABORTED],
      [live, ABORTED],
      [ABORTED, live],
      [ABORTED, { signal: undefined }],
    ]) {
      const committing = client.txn(ofTxn).then(op.put("a", "1")).commit(ofCommit);
      await expect(committing).rejects.toMatchObject({ code: "CANCELLED", outcome: "rejected" });
    }
    expect(await client.getText("a")).toBeUndefined();
    await client.txn(live).commit(live);
    expect(getEventListeners(live.signal, "abort")).toEqual([]);
  });

  test("in an outage, ends at its timeout or its signal", async () => {
    const stage = await Stage.open(1);
    const { client } = await stage.client();
    for (const name of stage.cluster.names) stage.cluster.kill(name, "process");
    const txn = client.txn({ timeoutMs: 20_000, signal: new AbortController().signal }).then(op.put("a", "1"));
    const stop = new AbortController();
    const waiting = txn.commit({ signal: stop.signal });
    const startedAt = client.host.clock.now();
    await stage.failure(txn.commit({ timeoutMs: 300 }));
    expect(client.host.clock.now() - startedAt).toBeLessThan(1_000);
    stop.abort();
    expect(await stage.failure(waiting)).toMatchObject({ code: "CANCELLED" });
  });
});

test("the signal of updates() ends only its own iteration", async () => {
  const client = (await openNode()).client();
  await using config = await ConfigWatcher.open(client, "a", Number);
  await expect(config.updates(ABORTED).next()).rejects.toMatchObject({ code: "CANCELLED" });
  const [stop, live] = [new AbortController(), new AbortController()];
  const [stopped, other] = [config.updates({ signal: stop.signal }), config.updates({ signal: live.signal })];
  await stopped.next();
  await other.next();
  const waiting = stopped.next();
  stop.abort();
  await expect(waiting).rejects.toMatchObject({ code: "CANCELLED", cause: stop.signal.reason });
  await client.put("a", "1");
  expect(await other.next()).toMatchObject({ value: { value: 1 } });
  expect(await stopped.next()).toMatchObject({ done: true });
  await other.return?.();
  expect(getEventListeners(live.signal, "abort")).toEqual([]);
});

test.each([
  [null, "options must be an object, not null"],
  [{ signal: null }, "signal must be an AbortSignal, not null"],
  [{ singal: ABORTED.signal }, "unknown option singal: did you mean signal?"],
])("commit() and updates() reject the options %j", async (options, why) => {
  const client = (await openNode()).client();
  await using config = await ConfigWatcher.open(client, "a", Number);
  const error = { code: "INVALID_REQUEST", message: expect.stringContaining(why) };
  const txn = client.txn().then(op.put("a", "1"));
  await expect(txn.commit(options as never)).rejects.toMatchObject(error);
  expect(await client.getText("a")).toBeUndefined();
  expect(() => config.updates(options as never)).toThrow(expect.objectContaining(error));
  expect(() => config.updates({ timeoutMs: 1 } as never)).toThrow("unknown option timeoutMs");
});

test("a call without options warns of them, and goes on", async () => {
  const node = await openNode();
  const client = node.client();
  const warn = vi.spyOn(process, "emitWarning").mockImplementation(() => {});
  onTestFinished(() => warn.mockRestore());
  /** Calls a method as plain JavaScript can. */
  const call = async <T>(target: T, name: keyof T & string, ...args: unknown[]): Promise<unknown> => {
    warn.mockClear();
    const result = await Reflect.apply(target[name] as (...args: unknown[]) => Promise<unknown>, target, args).catch(
      String,
    );
    expect(warn.mock.calls.join()).toContain(`${name}() takes no options`);
    return result;
  };
  expect(await call(await acquireLock(client, "locks/a"), "release", ABORTED)).toBe(true);
  await call(await Session.open(client), "close", ABORTED);
  await call(await putEphemeral(client, "a", "1"), "close", ABORTED);
  expect((await client.lease.list()).leases).toEqual([]);
  await call(client.watch("a"), "opened", ABORTED);
  await call(client.snapshot(), "opened", ABORTED);
  for (const name of ["get", "getText", "revision"] as const) await stm(client, (tx) => call(tx, name, "a", ABORTED));
  await call(client, "close", ABORTED);
  for (const name of ["bootstrap", "metrics", "handover"] as const) await call(node, name, { timeoutMs: 1 });
  await call({ listBackups }, "listBackups", pathToFileURL(temporaryDir()).href, ABORTED);
  await call({ snapshotStatus }, "snapshotStatus", temporaryDir(), ABORTED);
});
