/** `quorate endpoint`: queries each member separately, so a member that is down only adds one error line. */
import { ERRORS, StoreError } from "../../base/errors.ts";
import type { Client } from "../../client/client.ts";
import { USER_EMPTY } from "../../protocol/identity.ts";
import type { Alarm } from "../../protocol/responses.ts";
import { EXIT, fail, reasonOf, SilentExit, textOf } from "../exit.ts";
import {
  type CallLimits,
  type Globals,
  type QuorateCommand,
  requireRunning,
  warnIfNoQuorum,
  wholeNumber,
  withClient,
} from "../globals.ts";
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
      const { responses, failed } = await queryEndpoints(globals, options, "status", (client, at, call) =>
        client.status(at, call),
      );
      const { formatStatuses } = await import("../output/responses.ts");
      process.stdout.write(formatStatuses(responses, globals));
      if (globals.format !== "json" && responses.some(({ response }) => response.leader === undefined)) {
        await withClient(
          globals,
          warnIfNoQuorum,
          responses.map(({ endpoint }) => endpoint),
        );
      }
      if (failed > 0) throw new SilentExit(EXIT.error);
    });

  endpoint
    .subcommand("hashkv", "show the hash of each member's key history, comparable at equal revisions")
    .option("--cluster", "query every member of the cluster, not only --endpoints")
    .option("--rev <n>", "up to this revision (the current one)", wholeNumber(0))
    .examples("$ quorate endpoint hashkv --cluster")
    .run(async (globals, options: EndpointOptions) => {
      const { responses, failed } = await queryEndpoints(globals, options, "hash", (client, at, call) =>
        client.hashKv(at, { ...call, ...(options.rev === undefined ? {} : { revision: options.rev }) }),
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
      const endpoints = await endpointsOf(globals, options);
      const check = options.live === true ? checkLiveness : health;
      const rows = await Promise.all(endpoints.map((at) => check(globals, at)));
      const { formatHealth } = await import("../output/responses.ts");
      if (globals.format === "simple") for (const row of rows) printHealth(row, options.live === true);
      else process.stdout.write(formatHealth(rows, globals));
      if (rows.every((row) => row.health)) return;
      const why = rows.find((row) => row.cause !== undefined)?.cause;
      fail("error", why === undefined ? "unhealthy cluster" : `unhealthy cluster: ${reasonOf(why)}`);
    });
}

async function endpointsOf(globals: Globals, options: EndpointOptions): Promise<readonly string[]> {
  if (options.cluster !== true) return globals.endpoints;
  return withClient(globals, async (client, call) => {
    // A linearizable list needs a quorum, and this command is needed most when there is none.
    const { members } = await client.members.list({ ...call, linearizable: false });
    return members.flatMap((member) => member.clientUrls.slice(0, 1));
  });
}

async function queryEndpoints<T>(
  globals: Globals,
  options: EndpointOptions,
  what: string,
  query: (client: Client, endpoint: string, call: CallLimits) => Promise<T>,
): Promise<{ readonly responses: readonly EndpointResponse<T>[]; readonly failed: number }> {
  const endpoints = await endpointsOf(globals, options);
  const requested = await withClient(
    globals,
    (client, call) =>
      Promise.all(
        endpoints.map(async (endpoint): Promise<EndpointResponse<T> | undefined> => {
          try {
            return { endpoint, response: await query(client, endpoint, call) };
          } catch (error) {
            process.stderr.write(`Failed to get the ${what} of endpoint ${endpoint} (${textOf(error)})\n`);
            return undefined;
          }
        }),
      ),
    endpoints,
  );
  const responses = requested.filter((response) => response !== undefined);
  return { responses, failed: endpoints.length - responses.length };
}

/** As in etcdctl, healthy members go to stdout and the others to stderr. */
function printHealth({ endpoint, health, tookMs, error }: EndpointHealth, live: boolean): void {
  const [healthyText, unhealthyText] = live
    ? ["is live", "is not responding"]
    : ["is healthy: successfully committed proposal", "is unhealthy: failed to commit proposal"];
  if (health) process.stdout.write(`${endpoint} ${healthyText}: took = ${tookMs.toFixed(6)}ms\n`);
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
async function health(globals: Globals, endpoint: string): Promise<EndpointHealth> {
  const startedAt = performance.now();
  try {
    const alarms = await withClient(
      globals,
      async (client, call) => {
        await requireRunning(client, [endpoint], call);
        return alarmsOf(client, call);
      },
      [endpoint],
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
