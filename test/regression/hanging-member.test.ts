/** Shutdown of a cluster in which one member hangs. */
import { expect, onTestFinished, test } from "vitest";
import { isAlive, startCluster, temporaryDir } from "../support/cli.ts";

test("only the member that hangs is killed, and the others still stop by themselves", async () => {
  const { launcher, ready } = await startCluster(temporaryDir());
  const { pid } = ready.members[0]!;
  process.kill(pid, "SIGSTOP");
  onTestFinished(() => {
    if (isAlive(pid)) process.kill(pid, "SIGKILL");
  });
  launcher.kill("SIGINT");
  const { code, stderr } = await launcher.ended;
  expect(code).toBe(0);
  expect(stderr.match(/\S+ \(pid \d+\) did not stop within/g)).toEqual([`n1 (pid ${pid}) did not stop within`]);
});
