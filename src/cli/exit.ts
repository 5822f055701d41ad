import { bareMessageOf, type ErrorCode, messageOf, StoreError } from "../base/errors.ts";
import { escapeControls } from "../base/printable.ts";
import { restartAdvice } from "../base/restart-advice.ts";
import { ownCommand, quoted, runnableAnywhere } from "../platform/node/own-command.ts";
import { isInPod } from "../platform/node/pod.ts";
import { GO_DEADLINE } from "../protocol/etcd/status.ts";
import { USER_EMPTY } from "../protocol/identity.ts";

export const EXIT = {
  ok: 0,
  error: 1,
  badConnection: 2,
  invalidInput: 3,
  badFeature: 4,
  interrupted: 5,
  io: 6,
  /** `lock --try` found the lock busy. This is EX_TEMPFAIL of sysexits.h, which few commands use themselves. */
  busy: 75,
  badArguments: 128,
  /** The reader of stdout has closed the pipe. SIGPIPE kills etcdctl in this case, and a shell reports this code. */
  brokenPipe: 141,
} as const;

export type Exit = keyof typeof EXIT;

/** Fails the command with this message. It is thrown, so that open clients and sessions are closed first. */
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

/** Exits without an error message, because the command has already printed its output. */
export class SilentExit extends Error {
  override readonly name = "SilentExit";
  readonly exitCode: number;

  constructor(exitCode: number) {
    super(`exited with code ${exitCode}`);
    this.exitCode = exitCode;
  }
}

const EXIT_OF: Partial<Record<ErrorCode, Exit>> = {
  UNAVAILABLE: "badConnection",
  CONNECTION_LOST: "badConnection",
  BAD_CONFIG: "badArguments",
  DISK_FAILED: "io",
  DISK_FULL: "io",
};

export function exitCodeOf(error: unknown): number {
  if (error instanceof SilentExit) return error.exitCode;
  if (error instanceof CommandError) return EXIT[error.exit];
  return EXIT[(StoreError.is(error) ? EXIT_OF[error.code] : undefined) ?? "error"];
}

/**
 * Rewrites the `quorate` commands in a text so that the user can run them as shown. A command on its own line works in
 * any directory.
 */
export function withRunnableCommands(text: string): string {
  return withRunnableQuotes(
    text.replaceAll(
      /^( *)(quorate \S.*)$/gm,
      (_, indent: string, command: string) => indent + runnableAnywhere(command),
    ),
  );
}

/** For prose, in which a sentence may begin with "quorate": rewrites only the commands after a backtick or a prompt. */
export function withRunnableQuotes(text: string): string {
  return text.replaceAll(/(?<=`|\$ )quorate (?=\S)/g, `${ownCommand().word} `);
}

/** Hints for errors whose message does not say what to do. */
const HINTS: Partial<Record<string, string>> = {
  UNAVAILABLE: `an embedded member listens only with the option \`listenClientUrl\`. If the member is down, restart it in the directory where it ran, because its data is there, or set --endpoints to other members. With the autopilot, a spare or a waiting replica does not listen: try another replica, and read \`node.status.reason\`. ${restartAdvice(isInPod())}. If the disks of most of its voters are lost, \`quorate recover\` restores the store`,
  ADDRESS_IN_USE:
    "stop the process that listens there, or choose other ports (`quorate cluster --base-port N`, `quorate server --listen-client-urls URL`; 0 picks free ports)",
  NO_SPACE:
    "delete keys; if you have set a retention, then compact their history: `quorate compaction REVISION`; writes are allowed again once a tenth of the quota is free",
  PEER_URL_EXISTS:
    "`quorate member list` shows which member has this address; if it is unstarted, it only has to be started, with `quorate server --join`",
  UNHEALTHY:
    "start the members that are down: `quorate endpoint health --cluster` names them; if one lost its data, `quorate member replace NAME`",
};

/** A hint on how to restart a missing member. Without it, the user might start a new, empty cluster. */
function restartHint({ details: { missingMembers: names } }: StoreError): string | undefined {
  if (names === undefined) return undefined;
  const name = String(names).split(",")[0]!;
  // A member that was added but never started has no name, only an address.
  if (name.includes("://"))
    return "start the new member as `quorate member add` printed. If this address is wrong: docs/operations/troubleshooting.md#a-new-member-has-a-wrong-address";
  // A removed member has only a description.
  const flag = `--name ${name.includes(" ") ? "NAME" : quoted(name)}`;
  const how = isInPod()
    ? "`kubectl get pods` shows why it does not run"
    : `\`systemctl start quorate\`, or \`quorate server ${flag} --config FILE\`, or the application that embeds it`;
  return `restart it on its host, with its old data directory: ${how}; if the quorum is permanently lost: docs/operations/deployment.md#recover-from-quorum-loss`;
}

/**
 * The error's message, with hints added to etcd's authentication errors, which do not say what to do. A timeout begins
 * as in etcdctl.
 */
export function textOf(error: unknown): string {
  if (StoreError.is(error, "DEADLINE_EXCEEDED")) return `${GO_DEADLINE}: ${bareMessageOf(error)}`;
  return messageOf(error)
    .replace(USER_EMPTY, "authentication is enabled: pass `--user NAME`, or set QUORATE_USER")
    .replace(
      /ID or password$/,
      "$& (lost the root password? docs/operations/authentication.md#reset-a-lost-root-password)",
    );
}

/** The error's message on one line, with a hint on what to do. */
export function reasonOf(error: unknown): string {
  const text = textOf(error);
  // The hints are about members.
  const hasHint = StoreError.is(error) && error.details.isBackupTarget !== true;
  const hint = hasHint ? (restartHint(error) ?? HINTS[error.code]) : undefined;
  // The argument parser prefixes its messages with "error: ", and adds a second line.
  const line = escapeControls(text.replace(/^error: /, "").replace(/\s*\n\s*/g, " "));
  return withRunnableQuotes(hint === undefined ? line : `${line} (${hint})`);
}

/**
 * Like `reasonOf`, for errors that stop a member or keep it from starting. docs/operations/troubleshooting.md explains
 * their codes.
 */
export function memberReasonOf(error: unknown): string {
  return StoreError.is(error) ? `[${error.code}] ${reasonOf(error)}` : reasonOf(error);
}
