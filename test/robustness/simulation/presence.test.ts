/** The presence recipe of the guide, as it is printed. */
import { readFileSync } from "node:fs";
import { transformSync } from "esbuild";
import { expect, test } from "vitest";
import { Session } from "../../../src/index.ts";
import { openQueues } from "../../support/queues.ts";

const [RECIPE] = /^async function publishPresence.*?^}$/ms.exec(readFileSync("docs/guide/recipes.md", "utf8"))!;

test("the keys come back after an outage, follow the users, and expire after a crash", async () => {
  const { stage, start, keys, runFor } = await openQueues();
  const web = await start();
  const { code } = transformSync(RECIPE, { loader: "ts" });
  const publishPresence = new Function("Session", "sleep", `${code}; return publishPresence;`)(Session, web.sleep);
  const online = new Set(["ada", "bob"]);
  void publishPresence(web.client, "web", online, new AbortController().signal);
  await runFor(1_000);
  expect(await keys("presence/")).toEqual(["presence/ada/web", "presence/bob/web"]);

  for (const member of stage.followers) stage.cluster.kill(member, "process");
  await runFor(2_000);
  online.delete("bob");
  online.add("eve");
  await runFor(20_000);
  for (const member of stage.cluster.names) stage.cluster.start(member);
  await runFor(30_000);
  expect(await keys("presence/")).toEqual(["presence/ada/web", "presence/eve/web"]);

  web.requests.length = 0;
  await runFor(5_000);
  expect(web.requests.filter(({ kind }) => kind !== "leaseKeepAlive")).toEqual([]);
  web.host.kill("process");
  await runFor(11_000);
  expect(await keys("presence/")).toEqual([]);
});
