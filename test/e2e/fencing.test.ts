/**
 * Runs the code of docs/guide/fencing.md on a real Postgres and a real Redis. A naive variant, which sends the token
 * only with its writes, must lose an update in the same tests.
 *
 * @module-tag nightly
 */
import { execFileSync, type SpawnOptions, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { chownSync, existsSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, beforeEach, describe, expect, onTestFinished, test } from "vitest";
import { start } from "../support/cli.ts";
import { temporaryDir } from "../support/directory.ts";
import { openNode } from "../support/node.ts";
import { withPackages } from "../support/packages.ts";
import { installed } from "../support/registry.ts";

const GUIDE = readFileSync("docs/guide/fencing.md", "utf8");

/** The first code block in this language after the heading. */
function codeAfter(heading: string, language: string): string {
  return new RegExp(`^${heading}.*?^\`\`\`${language}\n(.*?)^\`\`\`$`, "ms").exec(GUIDE)![1]!;
}

const works = (command: string): boolean => spawnSync(command, ["--version"], { stdio: "ignore" }).status === 0;

/** Debian keeps the server's programs off the PATH. */
const DEBIAN = "/usr/lib/postgresql";
const POSTGRES_FOLDERS = ["", ...(existsSync(DEBIAN) ? readdirSync(DEBIAN) : []).map((v) => `${DEBIAN}/${v}/bin/`)];
const POSTGRES = POSTGRES_FOLDERS.find((folder) => works(`${folder}initdb`) && works(`${folder}postgres`));
const REDIS = ["valkey-server", "redis-server"].find(works);
const NOBODY = 65_534;

test.runIf(process.env.QUORATE_REQUIRE_DATABASES === "1")("Postgres and Redis are installed", () => {
  expect({ POSTGRES, REDIS }).toEqual({ POSTGRES: expect.any(String), REDIS: expect.any(String) });
});

type Stop = () => Promise<void>;

/** Starts a server, and waits until it accepts connections. */
async function serve(command: string, args: readonly string[], options: SpawnOptions = {}): Promise<Stop> {
  const server = spawn(command, args, { ...options, stdio: ["ignore", "pipe", "pipe"] });
  const ended = once(server, "close");
  await new Promise<void>((resolve, reject) => {
    let log = "";
    const read = (data: Buffer): void => {
      log += data.toString();
      if (/ready to accept connections/i.test(log)) resolve();
    };
    server.stdout!.on("data", read);
    server.stderr!.on("data", read);
    ended.then(() => reject(new Error(`${command} has ended:\n${log}`)), reject);
  });
  return async () => {
    server.kill("SIGINT");
    await ended;
  };
}

interface Database {
  readonly name: string;
  readonly isInstalled: boolean;
  /** Starts a server that listens on a Unix socket in `dir`. */
  start(dir: string): Promise<Stop>;
  /** The guide's code for that server, and the functions `setUp`, `plainRead` and `close`. */
  code(dir: string): string;
}

const DATABASES: readonly Database[] = [
  {
    name: "Postgres",
    isInstalled: POSTGRES !== undefined,
    start(dir) {
      // Postgres does not run as root.
      const user = process.getuid?.() === 0 ? { uid: NOBODY, gid: NOBODY } : {};
      if (user.uid !== undefined) chownSync(dir, NOBODY, NOBODY);
      const options = { ...user, cwd: dir, env: { ...process.env, LC_ALL: "C" } };
      execFileSync(`${POSTGRES}initdb`, ["-D", "data", "-U", "test", "-A", "trust", "--no-sync"], options);
      return serve(`${POSTGRES}postgres`, ["-D", "data", "-k", dir, "-h", "", "-F"], options);
    },
    code: (dir) => `
      ${codeAfter("## Postgres", "js").replace("process.env.DATABASE_URL", `"postgres://test@/postgres?host=${dir}"`)}
      export const setUp = () => pool.query(${JSON.stringify(codeAfter("## Postgres", "sql"))});
      export const plainRead = async (id) => (await pool.query("SELECT balance FROM accounts WHERE id = $1", [id])).rows[0]?.balance;
      export const close = () => pool.end();`,
  },
  {
    name: "Redis",
    isInstalled: REDIS !== undefined,
    start: (dir) => serve(REDIS!, ["--port", "0", "--unixsocket", join(dir, "socket"), "--save", ""], { cwd: dir }),
    code: (dir) => `
      ${codeAfter("## Redis", "js").replace("process.env.REDIS_URL", JSON.stringify(join(dir, "socket")))}
      export const setUp = () => redis.ping();
      export const plainRead = async (id) => Number(await redis.hget("accounts:" + id, "balance"));
      export const close = () => redis.quit();`,
  },
];

interface Accounts {
  readBalance(id: string, token: number): Promise<number | null>;
  writeBalance(id: string, balance: number, token: number): Promise<void>;
  setBalance(id: string, balance: number, token: number): Promise<void>;
  plainRead(id: string): Promise<number | undefined>;
  setUp(): Promise<unknown>;
  close(): Promise<unknown>;
}

/** The functions with which a holder reads and writes. */
const VARIANTS = {
  guide: { read: "readBalance", write: "writeBalance" },
  naive: { read: "plainRead", write: "setBalance" },
} as const;
type Variant = keyof typeof VARIANTS;

/** Runs the guide's `deposit`. The process stops itself between its read and its write, until it gets SIGCONT. */
const HOLDER = `
import { writeSync } from "node:fs";
import { connect, withLock as lock } from "quorate";
import * as accounts from "./accounts.mjs";
const [read, write, id, amount, ttl] = process.argv.slice(2);
const client = await connect();
const withLock = (client, name, work) => lock(client, name, work, { ttl: Number(ttl) });
const readBalance = accounts[read];
async function writeBalance(...args) {
  writeSync(1, "pausing\\n");
  process.kill(process.pid, "SIGSTOP");
  await accounts[write](...args);
  console.log("written");
}
${codeAfter("# Fencing", "js").replace(/^import .*/, "")}
await deposit(id, Number(amount)).catch((error) => console.log(error.code ?? error.message));
await Promise.all([client.close(), accounts.close()]);`;

/** Tokens as after a recovery. The newer one has more digits, so a comparison of strings would be wrong. */
const [OLD, NEW] = [9_999_999_999_999, 10_000_000_000_001];
/** Each order in which the database can get the read and then the write of the old holder (o) and the new one (n). */
const ORDERS = ["oonn", "onon", "onno", "noon", "nono", "nnoo"];

/** False if the database has rejected the token. */
async function isAccepted(step: Promise<unknown>): Promise<boolean> {
  try {
    await step;
    return true;
  } catch (error) {
    expect(String(error)).toContain("the lock was lost");
    return false;
  }
}

for (const database of DATABASES) {
  describe.skipIf(!database.isInstalled)(`${database.name} (skipped if not installed)`, () => {
    const [serverDir, outer] = [temporaryDir(afterAll), temporaryDir(afterAll)];
    const project = join(outer, "project");
    let accounts: Accounts;
    let stop: Stop | undefined;
    let accountCount = 0;

    beforeAll(async () => {
      const drivers = await installed("pg@8.23.1", "ioredis@6.2.0");
      if (drivers === undefined) return;
      stop = await database.start(serverDir);
      symlinkSync(join(drivers, "node_modules"), join(outer, "node_modules"));
      withPackages(project, "quorate");
      const code = `${database.code(serverDir)}\nexport { readBalance, writeBalance, setBalance };`;
      writeFileSync(join(project, "accounts.mjs"), code);
      writeFileSync(join(project, "holder.mjs"), HOLDER);
      accounts = await import(join(project, "accounts.mjs"));
      await accounts.setUp();
    });
    beforeEach(({ skip }) => skip(stop === undefined, "needs the drivers from npm's registry"));
    afterAll(async () => {
      await accounts?.close();
      await stop?.();
    });

    /** With a balance of 0, the account has no row. */
    async function newAccount(balance: number): Promise<string> {
      const id = `account-${accountCount++}`;
      if (balance > 0) await accounts.setBalance(id, balance, 1);
      return id;
    }

    /** Runs two deposits in this order. Returns whether the balance has exactly those that the database accepted. */
    async function isCorrect(variant: Variant, initial: number, order: string): Promise<boolean> {
      const { read, write } = VARIANTS[variant];
      const id = await newAccount(initial);
      let expected = initial;
      async function* deposit(amount: number, token: number): AsyncGenerator<void> {
        const reading = accounts[read](id, token);
        if (!(await isAccepted(reading))) return;
        yield;
        if (await isAccepted(accounts[write](id, ((await reading) ?? 0) + amount, token))) expected += amount;
      }
      const [older, newer] = [deposit(10, OLD), deposit(20, NEW)];
      for (const holder of order) await (holder === "o" ? older : newer).next();
      expect(expected, "the new holder is never rejected").toBeGreaterThanOrEqual(initial + 20);
      return (await accounts.plainRead(id)) === expected;
    }

    describe.each([
      ["an existing row", 100],
      ["a row that does not exist yet", 0],
    ])("read-modify-write of %s", (_, initial) => {
      test.each([
        ["guide", []],
        ["naive", ["onon", "noon"]],
      ] as const)("%s: the orders that lose a deposit are %j", async (variant, losing) => {
        const found: string[] = [];
        for (const order of ORDERS) if (!(await isCorrect(variant, initial, order))) found.push(order);
        expect(found).toEqual(losing);
      });

      test.each([
        ["guide", "is rejected", /^pausing\n.*the lock was lost\n$/],
        ["naive", "is accepted, and then lost", /^pausing\nwritten\nSESSION_LOST\n$/],
      ] as const)("%s: the write of a paused holder %s", async (variant, _, printed) => {
        const { read, write } = VARIANTS[variant];
        const id = await newAccount(initial);
        const env = { QUORATE_ENDPOINTS: (await openNode()).clientUrl! };
        const pausedHolder = async (amount: number, ttl: number) => {
          const program = [join(project, "holder.mjs"), read, write, id, String(amount), String(ttl)];
          const holder = start([], { env, program });
          // A stopped process would not handle the SIGTERM at the end of a failed test.
          onTestFinished(() => holder.kill("SIGKILL"));
          await holder.until(({ stdout }) => stdout.includes("pausing"));
          return async (): Promise<string> => {
            // A SIGCONT has no effect if it arrives before the SIGSTOP.
            const waking = setInterval(() => holder.kill("SIGCONT"), 20);
            return (await holder.ended.finally(() => clearInterval(waking))).stdout;
          };
        };
        const resumeOld = await pausedHolder(10, 3);
        // This holder gets the lock when the session of the paused one has expired.
        const resumeNew = await pausedHolder(20, 600);
        expect(await resumeOld()).toMatch(printed);
        expect(await resumeNew()).toBe("pausing\nwritten\n");
        expect(await accounts.plainRead(id)).toBe(initial + 20);
      });
    });

    test("a blind write of an old holder is rejected after a read or a write of the new one", async () => {
      const [written, read] = [await newAccount(0), await newAccount(0)];
      await accounts.setBalance(written, 1, OLD);
      await accounts.setBalance(written, 2, NEW);
      await accounts.setBalance(written, 3, NEW);
      expect(await accounts.readBalance(read, NEW)).toBeNull();
      for (const id of [written, read]) expect(await isAccepted(accounts.setBalance(id, 4, OLD))).toBe(false);
      expect([await accounts.readBalance(written, NEW), await accounts.readBalance(read, NEW)]).toEqual([3, null]);
    });
  });
}
