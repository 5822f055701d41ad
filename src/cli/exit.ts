import { type ErrorCode, messageOf, StoreError } from "../base/errors.ts";
import { ownCommand, typedAnywhere } from "../platform/node/own-command.ts";
import { NO_LOGIN } from "../protocol/identity.ts";

export const EXIT = {
  ok: 0,
  error: 1,
  badConnection: 2,
  invalidInput: 3,
  badFeature: 4,
  interrupted: 5,
  io: 6,
  badArguments: 128,
  /** Nobody reads the output any more. In this case SIGPIPE ends etcdctl, and a shell reports this code. */
  unread: 141,
} as const;

export type Exit = keyof typeof EXIT;

/** Ends the command with this message. It is thrown, so that open clients and sessions are closed first. */
export class CommandError extends Error {
  override readonly name = "CommandError";
  readonly exit: Exit;

  constructor(exit: Exit, message: string) {
    super(message);
    this.exit = exit;
  }
}

export function fail(exit: Exit, message: string): never {
  throw new CommandError(exit, message);
}

/** Ends the command without a message, because everything was said already. */
export class Ended extends Error {
  override readonly name = "Ended";
  readonly exitCode: number;

  constructor(exitCode: number) {
    super(`ended with ${exitCode}`);
    this.exitCode = exitCode;
  }
}

const EXIT_OF: Partial<Record<ErrorCode, Exit>> = {
  ...{ UNAVAILABLE: "badConnection", CONNECTION_LOST: "badConnection", BAD_CONFIG: "badArguments" },
  ...{ DISK_FAILED: "io", DISK_FULL: "io" },
};

export function exitCodeOf(error: unknown): number {
  if (error instanceof Ended) return error.exitCode;
  if (error instanceof CommandError) return EXIT[error.exit];
  return EXIT[(StoreError.is(error) ? EXIT_OF[error.code] : undefined) ?? "error"];
}

/** Turns the commands in a text into commands that people can type. A command on a line of its own works in any folder. */
export function typed(text: string): string {
  return text
    .replaceAll(/^( *)(quorate \S.*)$/gm, (_, indent: string, command: string) => indent + typedAnywhere(command))
    .replaceAll(/(?<=`|\$ )quorate (?=\S)/g, `${ownCommand().word} `);
}

/** What to do about errors whose own text does not say it. */
const REMEDIES: Partial<Record<string, string>> = {
  UNAVAILABLE:
    "start it again in the folder where it ran, because its data is there, or name other members with --endpoints; `quorate cluster` starts a new cluster",
  ADDRESS_IN_USE:
    "stop the program that listens there, or choose other ports (`quorate cluster --base-port N`, `quorate server --listen-client-url URL`; 0 takes free ones)",
  NO_SPACE:
    "delete keys, then forget their history: `quorate compaction REVISION`; writes are allowed again once a tenth of the quota is free",
  PEER_URL_EXISTS:
    "`quorate member list` shows which member has this address; if it is unstarted, it only has to be started, with `quorate server --join`",
  UNHEALTHY:
    "start the members that are down: `quorate endpoint health --cluster` names them; if one lost its data, `quorate member replace NAME`",
};

/** Tells the user how to start a missing member again. Without this advice, the user may start a new, empty cluster. */
function restartOf({ details: { missingMembers: names } }: StoreError): string | undefined {
  if (names === undefined) return undefined;
  const name = String(names).split(",")[0]!;
  // A member that was added and never ran has no name, but only an address.
  if (name.includes("://"))
    return "start the new member as `quorate member add` has said. If this address is wrong: docs/operations/troubleshooting.md#a-new-member-has-a-wrong-address";
  return `start it where it ran, with its old directory: \`systemctl start quorate\`, or \`quorate server --name ${name} --config FILE\`; if most members are lost for good: docs/operations/deployment.md#the-majority-is-gone`;
}

/** The error's text. etcd's texts about logins do not say what to do. */
export function textOf(error: unknown): string {
  return messageOf(error)
    .replace(NO_LOGIN, "this cluster has users: give `--user NAME`, or set QUORATE_USER")
    .replace(
      /ID or password$/,
      "$& (nobody knows the one of root? docs/operations/authentication.md#the-password-of-root-is-lost)",
    );
}

/** The error's text on one line, with what to do about it. */
export function reasonOf(error: unknown): string {
  const text = textOf(error);
  const remedy = StoreError.is(error) ? (restartOf(error) ?? REMEDIES[error.code]) : undefined;
  // The parser of arguments begins its texts with "error: ", and adds a second line.
  const line = text.replace(/^error: /, "").replace(/\s*\n\s*/g, " ");
  return typed(remedy === undefined ? line : `${line} (${remedy})`);
}

/** Like `reasonOf`, for errors that end a member or keep it from starting. docs/operations/troubleshooting.md explains their codes. */
export function memberReasonOf(error: unknown): string {
  return StoreError.is(error) ? `[${error.code}] ${reasonOf(error)}` : reasonOf(error);
}
