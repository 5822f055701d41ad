/** `quorate endpoint`: queries each member separately, so a member that is down only adds one error line. */
import { ERRORS, StoreError } from "../../base/errors.ts";
import type { Client, HashKvResponse, StatusResponse } from "../../client/client.ts";
import { USER_EMPTY } from "../../protocol/identity.ts";
import { APPLY_LAG_MS_MAX } from "../../protocol/readiness.ts";
import type { Alarm } from "../../protocol/responses.ts";
import type { QuorateCommand } from "../command.ts";
import { type CallLimits, requireRunning, warnIfNoQuorum, withClient } from "../connection.ts";
import { EXIT, fail, reasonOf, SilentExit, textOf } from "../exit.ts";
import { wholeNumber } from "../flags.ts";
import type { Globals } from "../globals.ts";
import { type MemberProbe, probeMembers } from "../member-probes.ts";
import type { EndpointHealth, EndpointResponse } from "../output/responses.ts";

interface EndpointOptions {
  readonly cluster?: boolean;
  readonly live?: boolean;
  readonly rev?: number;
}

export function registerEndpoint(program: QuorateCommand): void {
  const endpoint = program
    .subcommand("endpoint", "show the status, health or hash of each member")
    .examples("$ quorate endpoint status -w table");

  endpoint
    .subcommand("status", "show each member's version, DB size, leader and Raft index")
    .option("--cluster", "query every member of the cluster, not only --endpoints")
    .examples("$ quorate endpoint status --cluster -w table")
    .run(async (globals, options: EndpointOptions) => {
      const { responses, failed } = await queryEndpoints(globals, options, "status", statusOf);
      const { formatStatuses } = await import("../output/responses.ts");
      process.stdout.write(formatStatuses(responses, globals));
      if (globals.format !== "json" && responses.some(({ response }) => response.leader === undefined)) {
        const reached = options.cluster === true ? globals.endpoints : responses.map(({ endpoint }) => endpoint);
        await withClient(globals, warnIfNoQuorum, reached);
      }
      if (failed > 0) throw new SilentExit(EXIT.error);
    });

  endpoint
    .subcommand("hashkv", "show the hash of each member's key history, comparable at equal revisions")
    .option("--cluster", "query every member of the cluster, not only --endpoints")
    .option("--rev <n>", "up to this revision (the current one)", wholeNumber(0))
    .examples("$ quorate endpoint hashkv --cluster")
    .run(async (globals, options: EndpointOptions) => {
      const { responses, failed } = await queryEndpoints(globals, options, "hash", (client, target, call) =>
        hashOf(client, target, call, options.rev),
      );
      const { formatHashes } = await import("../output/responses.ts");
      process.stdout.write(formatHashes(responses, globals));
      if (failed > 0) throw new SilentExit(EXIT.error);
    });

  endpoint
    .subcommand("health", "check that each member can commit a proposal")
    .option("--cluster", "query every member of the cluster, not only --endpoints")
    .option("--live", "liveness check: only test that each member responds, even without a quorum")
    .examples("$ quorate endpoint health --cluster")
    .run(async (globals, options: EndpointOptions) => {
      const targets =
        options.cluster === true ? await withClient(globals, memberTargets) : globals.endpoints.map(namedTarget);
      const rows = await Promise.all(targets.map((target) => checkTarget(globals, target, options.live === true)));
      const { formatHealth } = await import("../output/responses.ts");
      if (globals.format === "simple") for (const row of rows) printHealth(row, options.live === true);
      else process.stdout.write(formatHealth(rows, globals));
      if (rows.every((row) => row.health)) return;
      const why = rows.find((row) => row.cause !== undefined)?.cause;
      fail("error", why === undefined ? "unhealthy cluster" : `unhealthy cluster: ${reasonOf(why)}`);
    });
}

/** An endpoint that the user has named, or a member that `--cluster` has found. */
type Target = { readonly kind: "named"; readonly url: string } | MemberProbe;

const namedTarget = (url: string): Target => ({ kind: "named", url });

/** As in etcdctl, this leaves out the members without a client URL. But one that has run and is down counts. */
async function memberTargets(client: Client, call: CallLimits): Promise<readonly Target[]> {
  const { probes } = await probeMembers(client, call);
  return probes.filter(({ kind, member }) => member.clientUrls.length > 0 || (kind === "failed" && member.name !== ""));
}

async function queryEndpoints<T>(
  globals: Globals,
  options: EndpointOptions,
  what: string,
  query: (client: Client, target: Target, call: CallLimits) => Promise<T>,
): Promise<{ readonly responses: readonly EndpointResponse<T>[]; readonly failed: number }> {
  const requested = await withClient(globals, async (client, call) => {
    const targets = options.cluster === true ? await memberTargets(client, call) : globals.endpoints.map(namedTarget);
    return Promise.all(
      targets.map(async (target): Promise<EndpointResponse<T> | undefined> => {
        try {
          return { endpoint: target.url, response: await query(client, target, call) };
        } catch (error) {
          process.stderr.write(`Failed to get the ${what} of endpoint ${target.url} (${textOf(error)})\n`);
          return undefined;
        }
      }),
    );
  });
  const responses = requested.filter((response) => response !== undefined);
  return { responses, failed: requested.length - responses.length };
}

async function statusOf(client: Client, target: Target, call: CallLimits): Promise<StatusResponse> {
  if (target.kind === "named") return client.status(target.url, call);
  if (target.kind === "failed" || target.kind === "denied") throw target.error;
  return target.status;
}

async function hashOf(client: Client, target: Target, call: CallLimits, revision?: number): Promise<HashKvResponse> {
  if (target.kind === "failed") throw target.error;
  if (target.kind !== "relayed") {
    const response = await client.hashKv(target.url, { ...call, revision });
    if (target.kind === "named" || response.header.memberId === target.member.id) return response;
  }
  const { name, clientUrls } = target.member;
  return fail("error", `from here, ${clientUrls[0]} does not lead to ${name}: ask for the hash on its host`);
}

async function checkTarget(globals: Globals, target: Target, live: boolean): Promise<EndpointHealth> {
  const endpoint = target.url;
  const unhealthy = (error: string): EndpointHealth => ({ endpoint, health: false, tookMs: 0, error });
  if (target.kind === "failed") return unhealthy(textOf(target.error));
  if (target.kind !== "relayed") return live ? checkLiveness(globals, endpoint) : health(globals, endpoint);
  const { name } = target.member;
  if (live) return { endpoint, health: true, tookMs: 0, relayedName: name };
  if (target.status.leader === undefined) return unhealthy(`${name} has no leader`);
  if (target.stats.applyLagMs > APPLY_LAG_MS_MAX) return unhealthy(`${name} is late in applying committed writes`);
  // The quorum and the alarms are those of the cluster, so any member can check them.
  return { ...(await health(globals, endpoint, globals.endpoints)), relayedName: name };
}

/** As in etcdctl, healthy members go to stdout and the others to stderr. */
function printHealth({ endpoint, health, tookMs, error, relayedName }: EndpointHealth, live: boolean): void {
  const [healthyText, unhealthyText] = live
    ? ["is live", "is not responding"]
    : ["is healthy: successfully committed proposal", "is unhealthy: failed to commit proposal"];
  if (health && relayedName !== undefined)
    process.stdout.write(`${endpoint} is ${live ? "live" : "healthy"}: ${relayedName} responds to its peers\n`);
  else if (health) process.stdout.write(`${endpoint} ${healthyText}: took = ${tookMs.toFixed(6)}ms\n`);
  else process.stderr.write(`${endpoint} ${unhealthyText}: ${error}\n`);
}

/** Liveness check. A member that rejects an unauthenticated request is alive too. */
async function checkLiveness(globals: Globals, endpoint: string): Promise<EndpointHealth> {
  const startedAt = performance.now();
  const anonymous = { ...globals, user: undefined, token: undefined };
  const error = await withClient(anonymous, (client, call) => client.status(endpoint, call), [endpoint]).then(
    () => undefined,
    (reason: unknown) => reason,
  );
  const tookMs = performance.now() - startedAt;
  const responses = error === undefined || StoreError.is(error, "UNAUTHENTICATED");
  return responses ? { endpoint, health: true, tookMs } : { endpoint, health: false, tookMs, error: textOf(error) };
}

/**
 * Reads a key, and then the active alarms. Probes are unauthenticated: if authentication is required, this skips the
 * alarms.
 */
async function alarmsOf(client: Client, call: CallLimits): Promise<readonly Alarm[]> {
  try {
    await client.get("health", call);
  } catch (error) {
    if (StoreError.is(error, "UNAUTHENTICATED") && error.message === USER_EMPTY) {
      // This request needs no authentication, but the member needs a quorum to respond.
      await client.request({ kind: "authStatus" }, call);
      return [];
    }
    // A member checks permissions only after it has confirmed the linearizable read, so it is healthy.
    if (!StoreError.is(error, "PERMISSION_DENIED")) throw error;
  }
  return (await client.alarms.list(call)).alarms;
}

/** etcdctl's health check: the member serves a linearizable read, and no alarm is active. */
async function health(
  globals: Globals,
  endpoint: string,
  through: readonly string[] = [endpoint],
): Promise<EndpointHealth> {
  const startedAt = performance.now();
  try {
    const alarms = await withClient(
      globals,
      async (client, call) => {
        await requireRunning(client, through, call);
        return alarmsOf(client, call);
      },
      through,
    );
    if (alarms.length > 0) {
      const error = `Active Alarm(s): ${alarms.map(({ alarm }) => `${alarm.toUpperCase()} `).join("")}`;
      return { endpoint, health: false, tookMs: performance.now() - startedAt, error };
    }
    return { endpoint, health: true, tookMs: performance.now() - startedAt };
  } catch (error) {
    const tookMs = performance.now() - startedAt;
    if (!StoreError.is(error) || !("missingMembers" in error.details))
      return { endpoint, health: false, tookMs, error: textOf(error) };
    // Scripts parse this text, so it matches etcd's. The command's final error message adds the cause.
    return { endpoint, health: false, tookMs, error: ERRORS[error.code].message, cause: error };
  }
}
