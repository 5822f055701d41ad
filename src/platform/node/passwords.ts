/**
 * Password hashing with bcrypt in a worker thread. In Node's own thread pool, many authentications would delay WAL
 * writes by seconds. All members of a process share the worker.
 */
// Imported under another name, because some bundles declare `createRequire` themselves.
import { createRequire as requireFrom } from "node:module";
import { Worker } from "node:worker_threads";
import { badConfig, messageOf, StoreError } from "../../base/errors.ts";
import { MAX_PENDING_HASHES, type Passwords } from "../passwords.ts";
import { clearTimeout, setTimeout } from "./real-time.ts";
import { workerOptions } from "./worker-options.ts";

/** etcd's default. A hash takes about 50 ms. */
const COST = 10;
const IDLE_MS = 10_000;

/** The worker's source code. It is a string, so that it also runs from a bundle. */
const WORKER_SOURCE = `
const { parentPort, workerData } = require("node:worker_threads");
const { compareSync, hashSync } = require(workerData.bcrypt);
const fits = (password, hash) => {
  try {
    return compareSync(password, hash);
  } catch {
    return false; // It is no hash.
  }
};
parentPort.on("message", ({ password, hash, cost }) => {
  parentPort.postMessage(hash === undefined ? hashSync(password, cost) : fits(password, hash));
});`;

interface Task {
  readonly password: string;
  /** Without a hash to compare with, the password is hashed. */
  readonly hash?: string;
  readonly cost?: number;
  resolve(result: string | boolean): void;
  reject(error: Error): void;
}

const waiting: Task[] = [];
let current: Task | undefined;
let worker: Worker | undefined;
let idle: NodeJS.Timeout | undefined;

function run(given: Pick<Task, "password" | "hash" | "cost">): Promise<string | boolean> {
  return new Promise((resolve, reject) => {
    if (waiting.length >= MAX_PENDING_HASHES) throw new StoreError("TOO_MANY_REQUESTS");
    waiting.push({ ...given, resolve, reject });
    next();
  });
}

function next(): void {
  if (current !== undefined) return;
  clearTimeout(idle);
  current = waiting.shift();
  if (current === undefined) {
    idle = setTimeout(stopWorker, IDLE_MS).unref();
    return;
  }
  try {
    worker ??= startBcrypt();
  } catch (error) {
    settle((task) => task.reject(error as Error));
    return;
  }
  const { password, hash, cost } = current;
  worker.postMessage({ password, hash, cost });
}

function startBcrypt(): Worker {
  let bcrypt: string;
  try {
    bcrypt = requireFrom(import.meta.url).resolve("bcryptjs");
  } catch (cause) {
    const what =
      'passwords need the package "bcryptjs", which cannot be loaded (in a bundle: install it beside the bundle)';
    throw badConfig(`${what}: ${messageOf(cause)}`, cause);
  }
  const started = new Worker(WORKER_SOURCE, { ...workerOptions(), eval: true, workerData: { bcrypt } });
  // Open members keep the process alive. The worker must not.
  started.unref();
  started.on("message", (result: unknown) => {
    // Under `node --watch`, Node.js sends objects of its own from each worker. They must not count as a match.
    if (typeof result === "string" || typeof result === "boolean") settle((task) => task.resolve(result));
  });
  started.on("error", (error: Error) => {
    worker = undefined;
    settle((task) => task.reject(error));
  });
  return started;
}

function settle(how: (task: Task) => void): void {
  const task = current;
  current = undefined;
  if (task !== undefined) how(task);
  next();
}

function stopWorker(): void {
  void worker?.terminate();
  worker = undefined;
}

export function bcryptPasswords(cost: number = COST): Passwords {
  return {
    hash: async (password) => (await run({ password, cost })) as string,
    verify: async (password, hash) => (await run({ password, hash })) as boolean,
    get pending() {
      return waiting.length;
    },
  };
}
