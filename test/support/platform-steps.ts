/** `platform-steps.ts STEP DIR` runs one step of platforms.test.ts, and prints the member's warnings. */
import { join } from "node:path";
import { Node, restoreSnapshot, saveSnapshot } from "../../src/index.ts";
import { silent } from "../../src/platform/log.ts";
import { outgrowFirstSegment } from "./segments.ts";

const [step, dir] = process.argv.slice(2) as [string, string];
const log = { ...silent, warn: (_: object, message: string) => console.log(message) };

if (step === "segments") await outgrowFirstSegment(dir);
else {
  const file = join(dir, "backup");
  {
    await using node = await Node.open({ dir: join(dir, "first"), log });
    await node.client().put("greeting", "hello");
    await saveSnapshot(node.client(), file);
  }
  await restoreSnapshot({ file, dir: join(dir, "restored") });
  await using node = await Node.open({ dir: join(dir, "restored") });
  console.log(await node.client().getText("greeting"));
}
