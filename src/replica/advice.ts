/** The commands that a replica's status and errors tell an operator to run. */
import { shellWord } from "../base/shell-word.ts";
import type { RaftHostWorld } from "../raft-host/options.ts";
import type { Config } from "./facts.ts";

export function adviceOf(
  world: RaftHostWorld,
  name: string,
  peerUrl: string | undefined,
  hasSecret: boolean,
): Config["advice"] {
  const { ownCommand = "quorate", recoverCommand, recoverTargetCommand, saveCommand } = world;
  const run = (verb: string, flags = ""): string =>
    `run \`${ownCommand} ${verb} ${shellWord(String(peerUrl))}${hasSecret ? " --secret-file FILE" : ""}${flags}\``;
  const guide = "(docs/operations/backup-and-restore.md#recover-a-cluster)";
  const runOwn = (command: string | undefined): string => `run \`${command?.replace("quorate", () => ownCommand)}\``;
  const recoverWith = (words: readonly string[], isHere: boolean): string => {
    const flags = words.map((word) => ` ${shellWord(word)}`).join("");
    // Prefer the command with the backup URL, because it needs neither the secret nor access to the peer port.
    if (!isHere && recoverTargetCommand !== undefined) return `${runOwn(recoverTargetCommand + flags)} ${guide}`;
    return `${peerUrl === undefined ? "call `node.recover()`" : run("recover", flags)} ${guide}`;
  };
  const offline = `stop this replica, and ${runOwn(recoverCommand)}`;
  // Prefer a snapshot through the client address, because a platform may delete the directory of a replica that stops.
  const save = (clientUrl: string | undefined): string | undefined =>
    clientUrl === undefined
      ? saveCommand && `stop this replica but keep its directory, ${runOwn(saveCommand)}`
      : runOwn(`quorate snapshot save FILE --endpoints ${shellWord(clientUrl)}`);
  return {
    bootstrap: run("bootstrap"),
    recover: recoverWith([], false),
    recoverWith,
    unseal: recoverCommand === undefined ? recoverWith([], true) : offline,
    save,
    restore: runOwn(`quorate snapshot restore FILE --data-dir NEW_DIR --name ${shellWord(name)}`),
  };
}
