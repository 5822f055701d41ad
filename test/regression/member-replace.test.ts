/** A successful member replacement logs no warnings. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { quorate, startCluster, temporaryDir } from "../support/cli.ts";

test("member replace brings a lost member back, without a warning that the former one was removed", async () => {
  const dir = temporaryDir();
  const { launcher, ready, endpoints } = await startCluster(dir);
  const { pid } = ready.members.find(({ name }) => name === "n3")!;
  rmSync(join(dir, "n3"), { recursive: true });
  process.kill(pid, "SIGKILL");
  await launcher.until(({ stderr }) => stderr.includes("restart it with"));
  expect(await quorate(["member", "replace", "n3", "--endpoints", endpoints])).toMatchObject({ code: 0 });
  await launcher.until(({ stdout, stderr }) => (stdout + stderr).split("n3 is up").length > 2);
  expect(launcher.stdout + launcher.stderr).not.toContain("MEMBER_REMOVED");
  launcher.kill("SIGTERM");
  await launcher.ended;
}, 60_000);
