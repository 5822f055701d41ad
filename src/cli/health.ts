/** `doctor` and `top`: fetch the members' stats, run the health checks, and print the issues. */
import { setTimeout as delay } from "node:timers/promises";
import { StoreError } from "../base/errors.ts";
import { DEFAULT_ENDPOINTS, endpointUrl } from "../client/addresses.ts";
import { checkHealth, type HealthIssue } from "../health/checks.ts";
import type { MemberStats } from "../health/stats.ts";
import { quoted } from "../platform/node/own-command.ts";
import { isInPod } from "../platform/node/pod.ts";
import { parseAddress } from "../transport/address.ts";
import { requireRunning, withClient } from "./connection.ts";
import { EXIT, fail, SilentExit, withRunnableCommands, withRunnableQuotes } from "./exit.ts";
import { connectionFlags, type Globals } from "./globals.ts";

/** Long enough for two samples of each member. `top` computes rates per second from their difference. */
const HISTORY_MS = 20_000;
const CLEAR = "\u001b[H\u001b[J";

export async function runDoctor(globals: Globals): Promise<void> {
  const members = await bestView(globals);
  const queriedHosts = globals.endpoints.map((endpoint) => parseAddress(endpointUrl(endpoint)).host);
  const issues = healthIssues(members, globals, queriedHosts);
  const { formatHealthIssues } = await import("./output/responses.ts");
  process.stdout.write(formatHealthIssues(issues, members, globals));
  if (issues.length > 0) throw new SilentExit(EXIT.error);
}

/** The health issues, with commands that the user can run as shown. */
function healthIssues(
  members: readonly MemberStats[],
  globals: Globals,
  queriedHosts?: readonly string[],
): readonly HealthIssue[] {
  const endpoints = globals.endpoints.join() === DEFAULT_ENDPOINTS ? [] : globals.endpoints.map(quoted);
  return checkHealth(members, queriedHosts, endpoints, connectionFlags(globals), isInPod()).map((issue) => ({
    ...issue,
    action: withRunnableQuotes(issue.action),
    command: issue.on === undefined ? withRunnableCommands(issue.command) : issue.command,
  }));
}

/**
 * Queries each endpoint, because a partitioned member sees the others as down. Returns the response in which the most
 * members are up.
 */
async function bestView(globals: Globals): Promise<readonly MemberStats[]> {
  const views = await Promise.allSettled(
    globals.endpoints.map((endpoint) =>
      withClient(
        globals,
        async (client, call) => {
          await requireRunning(client, [endpoint], call);
          return (await client.stats(call)).members;
        },
        [endpoint],
      ),
    ),
  );
  const responses = views.flatMap((view) => (view.status === "fulfilled" ? [view.value] : []));
  if (responses.length === 0) {
    // An authentication or TLS failure says nothing about the cluster, so report that error instead of health issues.
    const rejection = views.find((view) => view.status === "rejected" && !isUnreachable(view.reason));
    if (rejection?.status === "rejected") throw rejection.reason;
  }
  const countUp = (view: readonly MemberStats[]): number => view.filter(({ now }) => now !== undefined).length;
  return responses.sort((a, b) => countUp(b) - countUp(a))[0] ?? [];
}

function isUnreachable(error: unknown): boolean {
  return StoreError.is(error) && (error.status === "UNAVAILABLE" || error.status === "DEADLINE_EXCEEDED");
}

export async function runTop(globals: Globals, count: number): Promise<void> {
  if (globals.format !== "simple") fail("badFeature", `${globals.format} not supported as output format`);
  const { stdin, stdout } = process;
  const isScreen = stdout.isTTY && count > 1;
  const quit = new AbortController();
  const onKey = (key: Buffer): void => {
    // In raw mode, Ctrl-C arrives as a key press.
    if (["q", "\u0003"].includes(key.toString())) quit.abort();
  };
  if (stdin.isTTY && count > 1) stdin.setRawMode(true).on("data", onKey);
  try {
    await withClient(globals, async (client, call) => {
      const { formatTop } = await import("./output/responses.ts");
      const ended = AbortSignal.any([call.signal, quit.signal]);
      for (let times = 1; ; times++) {
        const { members } = await client.stats({ ...call, pastMs: HISTORY_MS });
        const text = formatTop(members, healthIssues(members, globals), stdout.columns);
        stdout.write(isScreen ? `${CLEAR}${text}` : text);
        if (times >= count) return;
        await delay(1_000, undefined, { signal: ended }).catch(() => {});
        if (ended.aborted) return;
        if (!isScreen) stdout.write("\n");
      }
    });
  } finally {
    if (stdin.isTTY && count > 1) stdin.setRawMode(false).off("data", onKey).pause();
  }
}
