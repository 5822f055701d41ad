/** `platform-steps.ts STEP DIR` runs one step of platforms.test.ts, and prints the member's warnings. */
import fs from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { join } from "node:path";
import { Node, restoreSnapshot, saveSnapshot } from "../../src/index.ts";
import { silent } from "../../src/platform/log.ts";
import { outgrowFirstSegment } from "./segments.ts";

const [step, dir] = process.argv.slice(2) as [string, string];
const log = { ...silent, warn: (_: object, message: string) => console.log(message) };

/** Prints the calls of Node.js for the file `tail` during each of three puts. LevelDB makes its own calls. */
async function traceTail(): Promise<void> {
  await using node = await Node.open({ dir, log });
  const client = node.client();
  await client.put("first", "");
  let calls = "";
  const traced =
    (name: string, call: (fd: number, ...rest: never[]) => void) =>
    (fd: number, ...rest: never[]) => {
      if (fs.readlinkSync(`/proc/self/fd/${fd}`).endsWith("/tail")) calls += `${name} `;
      call(fd, ...rest);
    };
  Object.assign(fs, { fdatasync: traced("sync", fs.fdatasync), write: traced("write", fs.write) });
  syncBuiltinESMExports();
  for (const key of ["a", "b", "c"]) {
    await client.put(key, "");
    console.log(`${calls}acknowledged`);
    calls = "";
  }
}

if (step === "segments") await outgrowFirstSegment(dir);
else if (step === "puts") await traceTail();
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
