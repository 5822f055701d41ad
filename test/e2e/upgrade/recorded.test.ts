/** Backward compatibility: every later release must read the data directories and backups recorded here. */
import { execFileSync } from "node:child_process";
import { mkdirSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";
import { VERSION } from "../../../src/base/version.ts";
import { connect, Node, restoreSnapshot } from "../../../src/index.ts";
import { silent } from "../../../src/platform/log.ts";
import { temporaryDir } from "../../support/directory.ts";
import { FROZEN } from "../../support/frozen.ts";
import { contentsOf, REPLICA, ROOT, sealedOptions } from "./contents.ts";

const here = fileURLToPath(new URL(".", import.meta.url));
const recordings = readdirSync(here).filter((name) => name.endsWith(".tgz"));

function unpack(name: string): string {
  const dir = temporaryDir();
  mkdirSync(dir, { recursive: true });
  execFileSync("tar", ["-xzf", join(here, name), "-C", dir]);
  return dir;
}

test("there is at least one recording", () => {
  expect(recordings.length).toBeGreaterThan(0);
});

test.each(recordings)("%s: a killed member's directory and a backup keep their contents", async (name) => {
  const dir = unpack(name);
  const { revisions, contents } = JSON.parse(readFileSync(join(dir, "contents.json"), "utf8"));
  await restoreSnapshot({ file: join(dir, "backup.snap"), dir: join(dir, "restored"), bumpRevision: 0 });
  for (const place of ["data", "restored"]) {
    // The second start reads what the first one wrote.
    for (const start of [1, 2]) {
      await using node = await Node.open({ dir: join(dir, place), listenClientUrl: "ws://127.0.0.1:0" });
      await using client = await connect({ endpoints: node.clientUrl, ...ROOT });
      expect(await contentsOf(client, revisions), `${place}, start ${start}: ${FROZEN}`).toEqual(contents);
    }
  }
  await using replica = await Node.open({ ...REPLICA, dir: join(dir, "replica") });
  await replica.ready();
  expect(await replica.client().getText("written"), FROZEN).toBe("after the swap");
});

test.each(recordings)(
  "%s: a sealed directory with a checkpoint, and a shipped log, keep their contents",
  async (name) => {
    for (const place of ["sealed", "empty"]) {
      const dir = unpack(name);
      const messages: string[] = [];
      const log = { ...silent, info: (_: object, message: string) => void messages.push(message) };
      await using node = await Node.open({ ...sealedOptions(dir, place), log });
      await node.ready();
      await using client = await connect({ endpoints: node.clientUrl, ...ROOT });
      const contents = JSON.parse(readFileSync(join(dir, "sealed.json"), "utf8"));
      expect(await contentsOf(client, []), `${place}: ${FROZEN}`).toEqual(contents);
      // A member trusts only the checkpoint of its own build, and verifies all records after an upgrade.
      const isOwn = place === "sealed" && name === `${VERSION}.tgz`;
      expect(messages.includes("loaded the key index from a checkpoint")).toBe(isOwn);
    }
  },
);
