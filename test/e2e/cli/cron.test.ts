/** A scheduled job runs once, although several servers start it. */
import { execFile } from "node:child_process";
import { chmodSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { describe, expect, it } from "vitest";
import * as quorate from "../../../src/index.ts";
import { MAIN, temporaryDir } from "../../support/cli.ts";
import { Stage } from "../../support/lock-member.ts";
import { openNode } from "../../support/node.ts";

describe("a job that several servers start at the same time", () => {
  it("runs once per scheduled time, and leaves no key behind", async () => {
    const stage = await Stage.open(41);
    const servers = [await stage.client(), await stage.client()];
    const runs: string[] = [];
    for (const time of ["03:00", "03:01", "03:02"]) {
      const starts = servers.map(async ({ client }, i) => {
        // One clock is late. By then, the job has ended on the other server.
        if (i === 1) await stage.world.runFor(300);
        await quorate.initializeOnce(client, `report/${time}`, () => void runs.push(time), { expireAfter: 60 });
      });
      await stage.settle(Promise.all(starts));
    }
    expect(runs).toEqual(["03:00", "03:01", "03:02"]);
    await stage.world.runFor(120_000);
    expect((await stage.settle(servers[0]!.client.get("", { prefix: true }))).count).toBe(0);
  });

  it("runs once with cron too, as docs/reference/locks.md shows", async () => {
    const node = await openNode();
    const dir = temporaryDir();
    const [, script] = /^(export DAY=[\s\S]*?)```$/m.exec(readFileSync("docs/reference/locks.md", "utf8")) ?? [];
    writeFileSync(join(dir, "job.sh"), script ?? "./backup.sh");
    writeFileSync(join(dir, "backup.sh"), "#!/bin/sh\necho one >>runs\n");
    writeFileSync(join(dir, "quorate"), `#!/bin/sh\nexec "${process.execPath}" "${MAIN}" "$@"\n`);
    for (const name of ["backup.sh", "quorate"]) chmodSync(join(dir, name), 0o755);
    const env = { ...process.env, PATH: `${dir}:${process.env.PATH}`, QUORATE_ENDPOINTS: node.clientUrl };
    await Promise.all([1, 2].map(() => promisify(execFile)("sh", ["job.sh"], { cwd: dir, env })));
    expect(readFileSync(join(dir, "runs"), "utf8")).toBe("one\n");
  });
});
