/**
 * Follows Going to production with the server of Getting started. Each replica has a network namespace of its own, and
 * the variables of the example's manifest. Only paths and times differ from what is printed.
 *
 * @module-tag nightly
 */
import { execSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { listBackups } from "../../../src/index.ts";
import { type Ran, type Running, temporaryDir } from "../../support/cli.ts";
import { MANIFEST_ENV, PROBE_PATHS, writeGuideFiles } from "../../support/guide.ts";
import { canMakeHosts, type Host, makeHosts } from "../../support/hosts.ts";
import { installPacked } from "../../support/packages.ts";

const PRODUCTION = readFileSync("docs/guide/production.md", "utf8");
const EMERGENCIES = readFileSync("docs/operations/backup-and-restore.md", "utf8");
const COMMANDS = (PRODUCTION + EMERGENCIES).match(/(env -i \S+ )?npx quorate [^`\n]+/g)!;
const WAIT = { timeout: 180_000, interval: 1_000 };
const NODE = `'${process.execPath}'`;

class Deployment {
  /** The pages' commands that have not run yet. */
  readonly commandsLeft = new Set(COMMANDS);
  readonly replicas = new Map<Host, Running>();
  readonly #secret = execSync(/openssl [^`]+/.exec(PRODUCTION)![0], { encoding: "utf8" }).trim();
  readonly #root = temporaryDir();
  readonly #project = temporaryDir();
  readonly backupUrl = `file:${this.#root}/backups`;

  async install(): Promise<void> {
    await installPacked(this.#project);
    writeGuideFiles(this.#project);
  }

  /** As `kubectl exec` does: in the application's directory, with its variables. */
  exec(host: Host, line: string): Running {
    const env = {
      ...MANIFEST_ENV,
      QUORATE_DATA_DIR: join(this.#root, host.name, MANIFEST_ENV.QUORATE_DATA_DIR!),
      QUORATE_BACKUP_URL: this.backupUrl,
      QUORATE_ZONE: host.name,
      QUORATE_SECRET: this.#secret,
      npm_config_update_notifier: "false",
    };
    return host.sh(line, { cwd: this.#project, env });
  }

  quorate(host: Host, command: string): Promise<Ran> {
    return this.exec(host, `${NODE} node_modules/.bin/quorate ${command}`).ended;
  }

  /** Runs the page's command that matches `pattern`. */
  printed(host: Host, pattern: RegExp, time = ""): Running {
    const command = COMMANDS.find((each) => pattern.test(each));
    if (command === undefined) throw new Error(`the page has no command like ${pattern}`);
    this.commandsLeft.delete(command);
    const line = command.replace(/--to (TIME|\d{4}-\S+)/, `--to ${time}`).replace("/tmp/", `${this.#root}/`);
    return this.exec(host, line.replace(/ &$/, ""));
  }

  start(host: Host): void {
    this.replicas.set(host, this.exec(host, `${NODE} server.mjs`));
  }

  async kill(host: Host): Promise<void> {
    this.expectNoExit();
    const replica = this.replicas.get(host)!;
    this.replicas.delete(host);
    replica.kill("SIGKILL");
    await replica.ended;
  }

  expectNoExit(): void {
    for (const [{ name }, { child, stderr }] of this.replicas)
      expect(child.exitCode ?? child.signalCode, `${name}: ${stderr}`).toBeNull();
  }

  /** The status and the body, or nothing if the request fails. */
  async fetch(host: Host, url: string, method = "GET"): Promise<string> {
    const script = `fetch("${url}", { method: "${method}" }).then(async (r) => console.log(r.status, await r.text()))`;
    return (await this.exec(host, `${NODE} -e '${script}'`).ended).stdout.trim();
  }

  /** Repeats the request until it succeeds, which its id allows. */
  async expectDeposit(host: Host, id: string, balance: number): Promise<void> {
    const deposit = () => this.fetch(host, `http://${host.address}:8080/deposits/ada/${id}`, "POST");
    await expect.poll(deposit, WAIT).toBe(`200 ${balance}`);
  }

  async untilHealthy(): Promise<void> {
    for (const host of this.replicas.keys()) {
      for (const path of PROBE_PATHS)
        await expect.poll(() => this.fetch(host, `http://${host.address}:8080${path}`), WAIT).toMatch(/^200 /);
      const healthy = { code: 0, stdout: expect.stringContaining("tolerates the failure of 1 voter") };
      await expect.poll(() => this.quorate(host, "status"), WAIT).toMatchObject(healthy);
    }
    this.expectNoExit();
  }
}

/** The rows of `status`. */
const rowsOf = ({ stdout }: Ran): string[] => stdout.match(/^web-\d.*/gm)?.map((row) => row.replace(/ +/g, " ")) ?? [];
const rowOf = ({ name, address }: Host, state: string) =>
  expect.stringMatching(`^${name}\\S* ${address}:7401 ${state}$`);
const VOTER = "(leader|follower)";

test.skipIf(!canMakeHosts)(
  "on separate hosts, the commands of Going to production work, and the tools tell the truth (needs unshare and ip)",
  { timeout: 900_000 },
  async () => {
    const web = new Deployment();
    await web.install();
    const hosts = await makeHosts(5, MANIFEST_ENV.QUORATE_DISCOVERY!.replace("dns:", ""));
    const [one, two, three, four, five] = hosts as [Host, Host, Host, Host, Host];
    const doctor = (host: Host): Promise<Ran> => web.printed(host, /doctor/).ended;

    // All replicas are up.
    for (const host of [one, two, three]) web.start(host);
    await web.untilHealthy();
    const status = await web.quorate(two, "status");
    expect(rowsOf(status)).toEqual([one, two, three].map((host) => rowOf(host, VOTER)));
    expect(rowsOf(status).filter((row) => row.endsWith("leader"))).toHaveLength(1);
    expect(await web.quorate(two, "endpoint health --cluster")).toMatchObject({ code: 0, stderr: "" });
    // On a busy machine, it may warn of slow disks.
    expect((await doctor(two)).stdout).not.toMatch(/critical|not respond|same client URL|tolerates no/);

    // A wrong delete.
    await web.expectDeposit(one, "a", 1);
    // The deposit has the time at which the leader applies it, which can be after a follower's response.
    for (const host of [one, two, three]) expect((await web.quorate(host, "get balances/ada")).stdout).toContain("1");
    const beforeDelete = new Date().toISOString();
    expect(await web.quorate(one, "del balances/ --prefix")).toMatchObject({ code: 0, stdout: "1\n" });
    // Before the next upload, a restore would succeed without the deposit, and only warn.
    const newestBackup = async () => (await listBackups(web.backupUrl))[0]?.time ?? 0;
    await expect.poll(newestBackup, WAIT).toBeGreaterThan(Date.parse(beforeDelete));
    const restored = await web.printed(one, /snapshot restore/, beforeDelete).ended;
    expect(restored).toMatchObject({ code: 0, stderr: expect.not.stringContaining("may be missing") });
    const oldKeys = web.printed(one, /quorate server/);
    await expect.poll(() => web.fetch(one, "http://127.0.0.1:7900/readyz"), WAIT).toMatch(/^200 /);
    expect(await web.printed(one, /mirror/).ended).toMatchObject({ code: 0, stderr: "" });
    oldKeys.kill("SIGTERM");
    await oldKeys.ended;
    await web.expectDeposit(two, "b", 2);

    // The whole store goes back, so the second deposit is undone.
    expect(await web.printed(one, /recover .*--to/, beforeDelete).ended).toMatchObject({ code: 0 });
    await web.untilHealthy();
    await web.expectDeposit(three, "c", 2);

    // One replica is dead. A follower survives to the end, because it knows least about the backups.
    const follower = rowsOf(await web.quorate(one, "status")).find((row) => row.endsWith("follower"))!;
    const survivor = hosts.find(({ name }) => follower.startsWith(name))!;
    const [first, second] = [one, two, three].filter((host) => host !== survivor) as [Host, Host];
    await web.kill(first);
    await web.expectDeposit(survivor, "d", 3);
    const degraded = await web.quorate(survivor, "status");
    expect(degraded.code).toBe(1);
    expect(rowsOf(degraded)).toEqual(
      [one, two, three].map((host) => rowOf(host, host === first ? "unreachable" : VOTER)),
    );
    const unhealthy = { code: 1, stderr: expect.stringContaining(`${first.address}:7401 is unhealthy`) };
    expect(await web.quorate(survivor, "endpoint health --cluster")).toMatchObject(unhealthy);
    const memberDown = expect.stringMatching(`warning: ${first.name}\\S* does not respond`);
    expect(await doctor(survivor)).toMatchObject({ code: 1, stdout: memberDown });

    // No quorum.
    await web.kill(second);
    const rowsWithoutQuorum = [one, two, three].map((host) =>
      rowOf(host, host === survivor ? "no leader" : "unreachable"),
    );
    await expect.poll(async () => rowsOf(await web.quorate(survivor, "status")), WAIT).toEqual(rowsWithoutQuorum);
    const lost = await doctor(survivor);
    expect(lost).toMatchObject({ code: 1, stdout: expect.stringContaining("critical: the cluster has no leader") });
    expect(lost.stdout).not.toContain("No backup is known");
    expect(lost.stdout).toContain("autopilot: no leader responds");

    // New replicas wait, and the tools beside them offer no empty store.
    for (const host of [four, five]) {
      web.start(host);
      await expect.poll(() => web.fetch(host, `http://${host.address}:8080/readyz`), WAIT).toMatch(/^503 /);
    }
    for (const { code, stdout, stderr } of [await doctor(four), await web.quorate(four, "status")]) {
      expect(code).not.toBe(0);
      expect(stdout + stderr).toMatch(/another replica.*node\.status\.reason.*quorate recover/);
      expect(stdout + stderr).not.toContain("quorate cluster");
    }
    // The dead replicas are still in DNS. So each command refuses, and prints one that names them as gone.
    for (const pattern of [/recover .*--dry-run/, /recover \S+$/]) {
      const { code, stderr } = await web.printed(four, pattern).ended;
      const [, advised, gone] = /quorate (recover .*? --gone ([\w:/.,]+\d))/.exec(stderr) ?? [];
      expect(code).not.toBe(0);
      expect(gone?.match(/[\d.]+(?=:7401)/g)?.sort(), stderr).toEqual([first.address, second.address].sort());
      expect(await web.quorate(four, advised!)).toMatchObject({ code: 0 });
    }
    await web.untilHealthy();
    await web.expectDeposit(five, "e", 4);

    web.expectNoExit();
    expect([...web.commandsLeft]).toEqual([]);
  },
);
