/**
 * A rolling upgrade from the last release, with authentication and without a cluster secret.
 *
 * @module-tag nightly
 */
import { join } from "node:path";
import { expect, test } from "vitest";
import { MAIN, type Running, start, temporaryDir } from "../../support/cli.ts";
import { openClient } from "../../support/node.ts";
import { freeBlock } from "../../support/ports.ts";
import { enableUsers, PASSWORD } from "../../support/users.ts";
import { lastRelease } from "./last-release.ts";

const MEMBERS = [0, 1, 2];
const TIMEOUT_MS = 60_000;

test("clients with a password keep working, and the tokens of both releases outlast the upgrade", {
  timeout: 15 * TIMEOUT_MS,
}, async () => {
  const [old, dir, port] = [lastRelease(temporaryDir()), temporaryDir(), await freeBlock(6)];
  const urlOf = (i: number): string => `http://127.0.0.1:${port + i}`;
  const list = MEMBERS.map((i) => `n${i}=${urlOf(i + 3)}`).join();
  const running: Running[] = [];
  const restart = async (i: number, program: string, signal: NodeJS.Signals = "SIGTERM"): Promise<void> => {
    running[i]?.kill(signal);
    await running[i]?.ended;
    const own = ["--name", `n${i}`, "--dir", join(dir, `n${i}`), "--listen-client-urls", urlOf(i)];
    running[i] = start(["server", "--json", "--initial-cluster", list, ...own], { program: [program] });
    await running[i].until(({ stdout }) => stdout.includes('"ready"'));
  };
  const post = (i: number, path: string, body: object, headers: object = {}) =>
    fetch(`${urlOf(i)}/v3/${path}`, {
      method: "POST",
      body: JSON.stringify(body),
      headers: { connection: "close", ...headers },
    });
  await Promise.all(MEMBERS.map((i) => restart(i, old)));
  await enableUsers(await openClient({ endpoints: MEMBERS.map(urlOf), timeoutMs: TIMEOUT_MS }));

  const login = { username: "root", password: PASSWORD, timeoutMs: TIMEOUT_MS };
  const client = await openClient({ endpoints: MEMBERS.map(urlOf), ...login });
  const watch = client.watch("k");
  await watch.opened();
  let writes = 0;
  const tokens: string[] = [];
  const addToken = async (): Promise<void> => {
    const response = await post(0, "auth/authenticate", { name: "root", password: PASSWORD });
    tokens.push(((await response.json()) as { token: string }).token);
  };
  const expectClientsWork = async (): Promise<void> => {
    for (const i of MEMBERS) {
      await using fresh = await openClient({ endpoints: urlOf(i), ...login });
      await client.moveLeader((await fresh.status(urlOf(i))).header.memberId);
      for (const each of [client, fresh]) {
        await each.put("k", `${++writes}`);
        expect((await watch.next()).value?.events.map(({ kv }) => kv.text())).toEqual([`${writes}`]);
      }
      for (const authorization of tokens)
        expect((await post(i, "kv/range", { key: "aw==" }, { authorization })).status).toBe(200);
    }
  };

  await addToken();
  await restart(0, MAIN);
  await addToken();
  await expectClientsWork();
  // The second member goes back once.
  for (const [i, program, signal] of [
    [1, MAIN, "SIGKILL"],
    [1, old, "SIGTERM"],
    [2, MAIN, "SIGTERM"],
    [0, MAIN, "SIGKILL"],
    [1, MAIN, "SIGTERM"],
  ] as const) {
    await restart(i, program, signal);
    await expectClientsWork();
  }
});
