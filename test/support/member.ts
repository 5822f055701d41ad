/** A member alone in a process of its own, for tests that look at it from outside: `DIR synced|unsynced`. Prints its client address. */
import type { Disk } from "../../src/platform/disk.ts";
import { silent } from "../../src/platform/log.ts";
import { nodeWorld } from "../../src/platform/node/world.ts";
import { Server } from "../../src/server/server.ts";
import { WebSocketNetwork } from "../../src/transport/node/websocket.ts";

/** A disk that skips fsync. The durability test must detect it. */
function withoutSync(disk: Disk): Disk {
  const open = disk.openDatabase.bind(disk);
  disk.openDatabase = async (path, options) => {
    const database = await open(path, options);
    const batch = database.batch.bind(database);
    const begin = database.writer.bind(database);
    database.batch = (ops) => batch(ops, { sync: false });
    database.writer = () => {
      const writer = begin();
      const write = writer.write.bind(writer);
      writer.write = () => write({ sync: false });
      return writer;
    };
    return database;
  };
  return disk;
}

const [dir = "", mode] = process.argv.slice(2);
const world = { ...nodeWorld({ dir, log: silent }), network: new WebSocketNetwork() };
const server = await Server.open(
  { ...world, disk: mode === "unsynced" ? withoutSync(world.disk) : world.disk },
  { name: "alone", bootstrap: { kind: "alone" }, listenClientUrl: "ws://127.0.0.1:0" },
);
process.stdout.write(`${server.clientUrl}\n`);
process.on("SIGTERM", () => void server.close());
