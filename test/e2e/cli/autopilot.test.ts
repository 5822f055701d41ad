/** `quorate server --autopilot` and `quorate bootstrap`, as real processes. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { quorate, start, temporaryDir } from "../../support/cli.ts";
import { freeBlock } from "../../support/ports.ts";

test("replicas wait for `quorate bootstrap`, and SIGTERM hands the vote to a standby", async () => {
  const dir = temporaryDir();
  const port = await freeBlock(4);
  const secret = ["--secret-file", join(dir, "secret")];
  writeFileSync(secret[1]!, "the cluster secret\n");
  const url = (offset: number): string => `ws://127.0.0.1:${port + offset}`;
  const replica = (name: string, offset: number) =>
    start([
      ...["server", "--autopilot", "--voters", "1", "--discovery", `${url(1)},${url(3)}`, "--json", ...secret],
      ...["--standbys", "1", "--zone", name, "--name", name, "--dir", join(dir, name)],
      ...["--listen-client-urls", url(offset), "--listen-peer-urls", url(offset + 1)],
    ]);
  const [a, b] = [replica("a", 0), replica("b", 2)];
  await a.until(({ stdout }) => stdout.includes(`bootstrap ${url(1)}`));
  expect((await quorate(["bootstrap", url(1)])).stderr).toContain("requires a cluster secret");
  writeFileSync(join(dir, "other"), "another secret\n");
  expect((await quorate(["bootstrap", url(1), "--secret-file", join(dir, "other")])).stderr).toContain("line end");
  expect(await quorate(["bootstrap", url(1), ...secret])).toMatchObject({ code: 0 });
  await b.until(({ stdout }) => stdout.includes('"event":"ready","role":"standby"'));
  expect((await quorate(["bootstrap", url(3), ...secret])).stderr).toContain("b belongs to cluster");

  expect(await quorate(["--endpoints", url(0), "put", "key", "value"])).toMatchObject({ code: 0 });
  expect((await quorate(["--endpoints", url(0), "status"])).stdout).toMatch(/^b +\S+ +standby$/m);
  a.child.kill("SIGTERM");
  expect(await a.ended).toMatchObject({ code: 0 });
  expect((await quorate(["--endpoints", url(2), "get", "key"])).stdout).toBe("key\nvalue\n");
});

test("a flag of the autopilot is rejected without --autopilot", async () => {
  expect((await quorate(["server", "--voters", "3"])).stderr).toContain("--voters needs --autopilot");
});
