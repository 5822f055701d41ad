/** The table of CLI commands. It is not in `main.ts`, so that a test can read it without running a command. */

import { type Argument, type Command, Help } from "commander";
import { QuorateCommand } from "./command.ts";
import { registerVersion, VERSION_TEXT } from "./commands/version.ts";
import { variableOf } from "./environment.ts";
import { fail } from "./exit.ts";
import { addGlobalOptions } from "./globals.ts";
import { formatOf } from "./output/formats.ts";
import { hideSecrets } from "./process-title.ts";

type Register = (program: QuorateCommand) => void;

/** The commands, in the order in which the help lists them. */
const COMMANDS: Readonly<Record<string, () => Promise<Register>>> = {
  cluster: async () => (await import("./commands/cluster.ts")).registerCluster,
  server: async () => (await import("./commands/server.ts")).registerServer,
  bootstrap: async () => (await import("./commands/bootstrap.ts")).registerBootstrap,
  recover: async () => (await import("./commands/recover.ts")).registerRecover,
  status: async () => (await import("./commands/status.ts")).registerStatus,
  put: async () => (await import("./commands/put.ts")).registerPut,
  get: async () => (await import("./commands/get.ts")).registerGet,
  tree: async () => (await import("./commands/tree.ts")).registerTree,
  del: async () => (await import("./commands/del.ts")).registerDel,
  txn: async () => (await import("./commands/txn.ts")).registerTxn,
  watch: async () => (await import("./commands/watch.ts")).registerWatch,
  compaction: async () => (await import("./commands/compaction.ts")).registerCompaction,
  lease: async () => (await import("./commands/lease.ts")).registerLease,
  lock: async () => (await import("./commands/lock.ts")).registerLock,
  elect: async () => (await import("./commands/elect.ts")).registerElect,
  queue: async () => (await import("./commands/queue.ts")).registerQueue,
  member: async () => (await import("./commands/member.ts")).registerMember,
  "move-leader": async () => (await import("./commands/move-leader.ts")).registerMoveLeader,
  endpoint: async () => (await import("./commands/endpoint.ts")).registerEndpoint,
  doctor: async () => (await import("./commands/health.ts")).registerDoctor,
  top: async () => (await import("./commands/health.ts")).registerTop,
  ui: async () => (await import("./commands/ui.ts")).registerUi,
  snapshot: async () => (await import("./commands/snapshot.ts")).registerSnapshot,
  diff: async () => (await import("./commands/diff.ts")).registerDiff,
  mirror: async () => (await import("./commands/mirror.ts")).registerMirror,
  check: async () => (await import("./commands/check.ts")).registerCheck,
  alarm: async () => (await import("./commands/alarm.ts")).registerAlarm,
  auth: async () => (await import("./commands/users.ts")).registerAuth,
  user: async () => (await import("./commands/users.ts")).registerUser,
  role: async () => (await import("./commands/users.ts")).registerRole,
  certs: async () => (await import("./commands/certs.ts")).registerCerts,
  version: async () => registerVersion,
};

function argumentTerm(argument: Argument): string {
  const name = argument.variadic ? `${argument.name()}...` : argument.name();
  return argument.required ? `<${name}>` : `[${name}]`;
}

/** The placeholders of the values that are never empty. A key, a prefix or a password may be. */
const NEVER_EMPTY = /[<[](url|peer-url|file|dir|moment|member)[>\]]$/;

/** The placeholders of the values that may be a path or a `file:` URL. */
const PATH = /[<[](url|file|dir)[>\]]$/;

/** Refuses the addresses and paths that a variable has left empty, or with a stray character. */
async function requireValues(command: Command): Promise<void> {
  const values = [
    ...command.registeredArguments.map((each, i) => [`the argument ${argumentTerm(each)}`, command.processedArgs[i]]),
    ...command.options.map((option) => {
      const [name, variable] = [option.attributeName(), variableOf(command, option.attributeName())];
      return [
        `the value of ${variable === undefined ? "" : `${variable} for `}${option.flags}`,
        command.getOptionValue(name),
      ];
    }),
  ];
  for (const [what, value] of values) {
    if (value === "" && NEVER_EMPTY.test(what))
      fail(
        "badArguments",
        `${what} is empty. If it comes from a variable, set that in the shell that runs this command`,
      );
    // Loaded only here, because most commands take no path.
    if (typeof value === "string" && PATH.test(what))
      (await import("../platform/node/stray-characters.ts")).checkPath(what, value);
  }
}

/** The widest column of flags that leaves room for the longest environment variable in 80 columns. */
const MAX_TERM_WIDTH = 36;

/** Formats a line of help. A flag that is wider than its column gets a line of its own. */
function formatItem(this: Help, term: string, termWidth: number, description: string, helper: Help): string {
  const width = Math.min(termWidth, MAX_TERM_WIDTH);
  const item = (first: string): string => Help.prototype.formatItem.call(this, first, width, description, helper);
  return term.length <= width ? item(term) : `  ${term}\n${item("")}`;
}

/**
 * Loads only the command that `args` name, because loading all commands takes longer than a request. Help and unknown
 * commands need the whole table.
 */
export async function buildProgram(args: readonly string[] = []): Promise<QuorateCommand> {
  const program = new QuorateCommand("quorate")
    .description("A distributed key-value store for Node.js, built on Raft and compatible with etcd.")
    .version(VERSION_TEXT)
    .exitOverride()
    // Fit the help into 80 columns: descriptions wrap even in a narrow column, and command lists omit "[options]".
    .configureHelp({
      minWidthToWrap: 20,
      formatItem,
      subcommandTerm: (command) =>
        [[command.name(), ...command.aliases()].join("|"), ...command.registeredArguments.map(argumentTerm)].join(" "),
    })
    .configureOutput({ outputError: () => {} }) // run.ts prints errors
    .examples(
      "$ quorate cluster        # three members on this machine",
      "$ quorate put greeting hello",
      "$ quorate get greeting",
    );
  addGlobalOptions(program);
  program.hook("preAction", async (_, command) => {
    hideSecrets(command);
    formatOf(command);
    await requireValues(command);
  });
  const named = program.parseOptions([...args]).operands[0] ?? "";
  const wanted = Object.hasOwn(COMMANDS, named) ? [COMMANDS[named]!] : Object.values(COMMANDS);
  for (const register of await Promise.all(wanted.map((load) => load()))) register(program);
  return program;
}
