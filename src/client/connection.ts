/** The options of `connect` that are the same on every runtime. */
import { badConfig } from "../base/errors.ts";
import { aboveZero, type Fields, flag, having, type Shape, shape, text } from "../base/validate.ts";
import { type Logger, silent } from "../platform/log.ts";
import type { Credentials, SecretSource } from "../protocol/identity.ts";
import type { ChannelOptions } from "../transport/client-channel.ts";
import { DEFAULT_ENDPOINTS } from "./addresses.ts";

export interface ConnectionOptions {
  /**
   * Addresses of members of one cluster, such as "127.0.0.1:7400" or "wss://example.org/quorate": a list, or one string
   * with commas. A host alone means port 7400. Default: the three members that `quorate cluster` starts, or on Node.js
   * those in the variable `QUORATE_ENDPOINTS`. If all members have moved since the client was opened, it follows them.
   */
  readonly endpoints?: string | readonly string[] | undefined;
  /**
   * Milliseconds for one attempt to connect to a member. Default 2,000. A login may take longer. A call makes further
   * attempts while it has time left.
   */
  readonly dialTimeoutMs?: number | undefined;
  /** Milliseconds for a call that sets none itself. Default 5,000. */
  readonly timeoutMs?: number | undefined;
  /**
   * The client pings a member that owes it an answer and has been silent for this many milliseconds. Default 1,000, at
   * most 10,000.
   */
  readonly keepAliveTimeMs?: number | undefined;
  /**
   * The connection counts as lost if no answer to the ping comes for this many milliseconds. Default 3,000. In browsers
   * 25,000, because a browser does not show that a large answer is arriving.
   */
  readonly keepAliveTimeoutMs?: number | undefined;
  /** The largest request, in bytes. Default 2 MiB. */
  readonly maxSendBytes?: number | undefined;
  /**
   * The largest answer to a call, in bytes. A larger one ends the call with `RESPONSE_TOO_LARGE`, and the connection
   * stays open. It does not apply to watches. Default: no limit.
   */
  readonly maxReceiveBytes?: number | undefined;
  /**
   * Default true: a write applies once, however often it had to be sent. With false the client sends writes as an etcd
   * client does, and a write whose outcome is unknown is not repeated.
   */
  readonly exactlyOnce?: boolean | undefined;
  /**
   * Default true: with the first write or linearizable read, the client connects to the leader, if the leader is one of
   * the endpoints.
   */
  readonly preferLeader?: boolean | undefined;
  /**
   * Gets a line when the client loses a connection or connects again, when the cluster loses its leader, when the
   * client repeats a call, and when a call was slow. It can be a pino logger or `console`. Default: Node.js only prints a
   * warning if no member answers for some seconds.
   */
  readonly log?: Logger | undefined;
  /** The user to log in as. While authentication is off, this option is ignored, and everybody may do everything. */
  readonly username?: string | undefined;
  /**
   * The password of `username`, or a function that returns it. The client calls the function for each login, so a
   * running program can get a new password. Default: an empty one.
   */
  readonly password?: string | (() => string | Promise<string>) | undefined;
  /**
   * Instead of `username` and `password`: a JSON Web Token that another program has signed, or a function that returns
   * one. The client calls the function for each connection, and again when a member refuses the token, for example
   * because it has expired.
   */
  readonly token?: string | (() => string | Promise<string>) | undefined;
}

export const ENDPOINTS: Shape<string | readonly string[]> = shape(
  "an address or a list of addresses",
  (value) => typeof value === "string" || (Array.isArray(value) && value.every((each) => typeof each === "string")),
);

const secret: Shape<string | (() => string | Promise<string>)> = shape(
  "text or a function",
  (value) => typeof value === "string" || typeof value === "function",
);

export const CONNECTION: Fields<ConnectionOptions> = {
  endpoints: ENDPOINTS,
  dialTimeoutMs: aboveZero,
  timeoutMs: aboveZero,
  keepAliveTimeMs: aboveZero,
  keepAliveTimeoutMs: aboveZero,
  maxSendBytes: aboveZero,
  maxReceiveBytes: aboveZero,
  exactlyOnce: flag,
  preferLeader: flag,
  log: having<Logger>("a logger", "debug", "info", "warn", "error"),
  username: text,
  password: secret,
  token: secret,
};

export function endpointsOf({ endpoints = DEFAULT_ENDPOINTS }: ConnectionOptions): readonly string[] {
  return typeof endpoints === "string" ? endpoints.split(",").map((endpoint) => endpoint.trim()) : endpoints;
}

/** The options that concern the channel to one member. */
export function channelOptions(options: ConnectionOptions): Omit<ChannelOptions, "clock" | "timeoutMs"> {
  const { keepAliveTimeMs, keepAliveTimeoutMs, maxSendBytes, maxReceiveBytes } = options;
  const credentials = credentialsOf(options);
  return { log: silent, credentials, keepAliveTimeMs, keepAliveTimeoutMs, maxSendBytes, maxReceiveBytes };
}

export type LoginOptions = Pick<ConnectionOptions, "username" | "password" | "token">;

/** Throws `BAD_CONFIG` if there are two ways to log in. */
export function credentialsOf({ username, password, token }: LoginOptions): Credentials | SecretSource | undefined {
  if (token === undefined) return username === undefined ? undefined : { name: username, password: password ?? "" };
  if (username === undefined && password === undefined) return typeof token === "string" ? () => token : token;
  throw badConfig("give either `token`, or `username` and `password`");
}
