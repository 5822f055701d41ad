/** How a command opens a client, and sends its request. */

import { setMaxListeners } from "node:events";
import { StoreError } from "../base/errors.ts";
import type { Client } from "../client/client.ts";
import type { ConnectOptions } from "../embed/connect.ts";
import { silent } from "../platform/log.ts";
import type { Request } from "../protocol/requests.ts";
import type { Response } from "../protocol/responses.ts";
import { EXIT, fail, reasonOf, SilentExit } from "./exit.ts";
import type { Globals } from "./globals.ts";
import type { OutputDetails } from "./output/responses.ts";
import { promptHidden } from "./prompts.ts";
import { onShutdownSignal } from "./signals.ts";

export interface CallLimits {
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
}

/**
 * Opens a client for `use`, and closes it afterwards. On Ctrl-C the command exits with etcdctl's exit code. On a broken
 * pipe, as with `head`, it exits without a message.
 */
export async function withClient<T>(
  globals: Globals,
  use: (client: Client, call: CallLimits) => Promise<T>,
  endpoints: readonly string[] = globals.endpoints,
): Promise<T> {
  const interrupt = new AbortController();
  let isPipeBroken = false;
  const onBrokenPipe = (): void => {
    isPipeBroken = true;
    interrupt.abort();
  };
  // Some commands open a client for each endpoint. Node.js would warn of a leak from the eleventh listener on.
  setMaxListeners(0, process, process.stdout);
  const stopListening = onShutdownSignal(() => interrupt.abort());
  process.stdout.on("error", onBrokenPipe);
  try {
    const { connect } = await import("../embed/connect.ts");
    // etcdctl's writes have no sequence numbers either. They would cost a second log entry, to register the client
    // session.
    const client = await connect({ ...(await connectionOf(globals)), endpoints, exactlyOnce: false, log: silent });
    let result: T;
    try {
      result = await use(client, { timeoutMs: globals.commandTimeoutMs, signal: interrupt.signal });
    } finally {
      await client.close();
    }
    if (isPipeBroken) throw new SilentExit(EXIT.brokenPipe);
    return result;
  } catch (error) {
    if (isPipeBroken) throw new SilentExit(EXIT.brokenPipe);
    // If the command ran a child process, keep the child's exit code.
    if (interrupt.signal.aborted && !(error instanceof SilentExit)) fail("interrupted", "interrupted");
    throw error;
  } finally {
    stopListening();
    process.stdout.off("error", onBrokenPipe);
  }
}

/**
 * For commands that would otherwise wait forever: first requests the member list from one member, so that a mistyped
 * address is an error. If there is no quorum, a warning names the missing members.
 */
export async function requireReachable(client: Client, call: CallLimits): Promise<void> {
  await client.members.list({ ...call, linearizable: false });
  void warnIfNoQuorum(client, call);
}

/**
 * Fails fast if no endpoint is reachable, for commands that report whether the cluster is running. All other requests
 * wait for the cluster until they time out.
 */
export async function requireRunning(client: Client, endpoints: readonly string[], call: CallLimits): Promise<void> {
  await Promise.any(endpoints.map((endpoint) => client.status(endpoint, call))).catch(({ errors }: AggregateError) => {
    // Any other error is a response from a member.
    if (errors.every((error) => StoreError.is(error, "UNAVAILABLE"))) throw errors[0];
  });
}

/** The timeout of each read of `warnIfNoQuorum`. */
const QUORUM_PROBE_MS = 1_000;

/**
 * Warns if the quorum is lost for the whole timeout. A member names the missing members only when a read times out, and
 * the client misses that response if it is late. So this sends several short reads instead of a long one.
 */
export async function warnIfNoQuorum(client: Client, { signal, timeoutMs }: CallLimits): Promise<void> {
  const deadline = performance.now() + timeoutMs;
  let lost: StoreError | undefined;
  for (let leftMs = timeoutMs; leftMs > 0; leftMs = deadline - performance.now()) {
    const probe = { signal, timeoutMs: Math.min(leftMs, QUORUM_PROBE_MS) };
    const error: unknown = await client.members.list(probe).catch((error: unknown) => error);
    if (!StoreError.is(error)) return;
    if ("missingMembers" in error.details) lost = error;
    else if (error.code !== "TIMEOUT" && error.code !== "DEADLINE_EXCEEDED") return;
  }
  if (lost !== undefined) process.stderr.write(`warning: ${reasonOf(lost)}\n`);
}

/** Password prompts, by user name. */
const prompted = new Map<string, Promise<string>>();

/** Prompts for the password if it is not known yet. */
export async function connectionOf({
  endpoints,
  tls,
  dialTimeoutMs,
  user,
  token,
}: Globals): Promise<ConnectOptions & { readonly password?: string }> {
  const always = { endpoints, tls, dialTimeoutMs, token };
  if (user === undefined) return always;
  if (token !== undefined) fail("badArguments", "--auth-jwt-token and --user are mutually exclusive");
  let { password } = user;
  if (password === undefined) {
    // A command with several clients prompts only once.
    const prompt =
      prompted.get(user.name) ?? promptHidden(prompted.size === 0 ? "Password: " : `Password of ${user.name}: `);
    prompted.set(user.name, prompt);
    password = await prompt;
  }
  return { ...always, username: user.name, password };
}

/** Sends one request and prints its response. `about` has the details that the response does not contain. */
export async function requestAndPrint(globals: Globals, request: Request, about?: OutputDetails): Promise<void> {
  await withClient(globals, async (client, call) => print(globals, await client.request(request, call), about));
}

export async function print(globals: Globals, response: Response, about?: OutputDetails): Promise<void> {
  const { formatResponse } = await import("./output/responses.ts");
  process.stdout.write(formatResponse(response, { ...globals, ...about }));
}
