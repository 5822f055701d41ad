/** A member whose startup fails at any step leaks no timer, listener, database or file. */
import { expect, test } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import type { Clock, Timer } from "../../../src/platform/clock.ts";
import type { Disk } from "../../../src/platform/disk.ts";
import { MemoryDisk } from "../../../src/platform/memory-disk.ts";
import { nodeWorld } from "../../../src/platform/node/world.ts";
import { Server } from "../../../src/server/server.ts";
import { MemoryNetwork } from "../../../src/transport/memory.ts";
import type { Network } from "../../../src/transport/network.ts";
import { FastClock } from "../../support/clock.ts";
import { seededRandom } from "../../support/random.ts";

/** Tracks open resources, and fails the call with the given number. */
class Opened {
  readonly #what = new Map<object, string>();
  readonly #failing: number;
  calls = 0;

  constructor(failing: number) {
    this.#failing = failing;
  }

  get names(): readonly string[] {
    return [...this.#what.values()];
  }

  step(): void {
    this.calls += 1;
    if (this.calls === this.#failing) throw new StoreError("DISK_FAILED", { message: "the step that fails" });
  }

  add(one: object, name: string): void {
    this.#what.set(one, name);
  }

  remove(one: object): void {
    this.#what.delete(one);
  }
}

function countedClock(clock: Clock, opened: Opened): Clock {
  const counted = (name: string, begin: (done: () => void) => Timer): Timer => {
    const key = {};
    opened.add(key, name);
    const timer = begin(() => opened.remove(key));
    return {
      cancel: () => {
        opened.remove(key);
        timer.cancel();
      },
    };
  };
  return {
    now: () => clock.now(),
    wallNow: () => clock.wallNow(),
    defer: (callback) => clock.defer(callback),
    every: (ms, callback) => counted(`timer of every ${ms} ms`, () => clock.every(ms, callback)),
    after: (ms, callback) =>
      counted(`timer of ${ms} ms`, (done) =>
        clock.after(ms, () => {
          done();
          callback();
        }),
      ),
  };
}

/** `inner` with some of its methods replaced. */
function changed<T extends object>(inner: T, by: Partial<T>): T {
  return new Proxy(inner, {
    get(target, name) {
      const found: unknown = Reflect.get(by, name) ?? Reflect.get(target, name);
      return typeof found === "function" ? found.bind(target) : found;
    },
  });
}

function countedDisk(disk: Disk, opened: Opened): Disk {
  return changed(disk, {
    openDatabase: async (path, options) => {
      opened.step();
      const database = await disk.openDatabase(path, options);
      opened.add(database, path);
      return changed(database, {
        batch: async (ops, how) => {
          opened.step();
          await database.batch(ops, how);
        },
        iterate: (range) => {
          opened.step();
          return database.iterate(range);
        },
        close: async () => {
          await database.close();
          opened.remove(database);
        },
      });
    },
    openFile: async (path, options) => {
      opened.step();
      const file = await disk.openFile(path, options);
      opened.add(file, path);
      return changed(file, {
        write: async (position, bytes) => {
          opened.step();
          await file.write(position, bytes);
        },
        close: async () => {
          await file.close();
          opened.remove(file);
        },
      });
    },
    list: async (path) => {
      opened.step();
      return disk.list(path);
    },
    remove: async (path) => {
      opened.step();
      await disk.remove(path);
    },
    rename: async (from, to) => {
      opened.step();
      await disk.rename(from, to);
    },
  });
}

function countedNetwork(network: Network, opened: Opened): Network {
  return {
    dial: (url, options) => network.dial(url, options),
    listen: async (options) => {
      opened.step();
      const listener = await network.listen(options);
      opened.add(listener, listener.url);
      return {
        url: listener.url,
        close: async () => {
          await listener.close();
          opened.remove(listener);
        },
      };
    },
  };
}

/** Opens a member twice in the same directory, the first time with a failure. Returns the leaked resources. */
async function attempt(failing: number): Promise<{ readonly failed: boolean; readonly left: readonly string[] }> {
  const clock = new FastClock();
  const random = seededRandom(1);
  const disk = new MemoryDisk({ clock, random });
  const network = new MemoryNetwork({ clock, random });
  const open = async (opened: Opened): Promise<boolean> => {
    const world = {
      ...nodeWorld({ dir: "." }),
      clock: countedClock(clock, opened),
      disk: countedDisk(disk, opened),
      network: countedNetwork(network.endpoint("n1"), opened),
    };
    const options = { name: "n1", bootstrap: { kind: "alone" }, listenClientUrl: "ws://127.0.0.1:0" } as const;
    try {
      const server = await Server.open(world, { ...options, listenPeerUrl: "ws://127.0.0.1:0" });
      await server.close();
      return false;
    } catch {
      return true;
    }
  };
  const first = new Opened(failing);
  const failed = await open(first);
  const second = new Opened(0);
  const refused = await open(second);
  return { failed, left: [...first.names, ...second.names, ...(refused ? ["something in the way"] : [])] };
}

test("a failure at any startup step leaks nothing, and the next startup succeeds", async () => {
  let failures = 0;
  for (let failing = 1; ; failing++) {
    const { failed, left } = await attempt(failing);
    expect(left, `step ${failing}`).toEqual([]);
    if (!failed) break;
    failures += 1;
  }
  expect(failures).toBeGreaterThan(15);
});
