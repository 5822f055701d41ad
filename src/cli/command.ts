/** How the commands declare their flags and actions. */

import { Command, Option } from "commander";
import { settingEnvName } from "./environment.ts";
import { withRunnableCommands } from "./exit.ts";
import { parseBoolean } from "./flags.ts";
import { type Globals, globalsOf } from "./globals.ts";

/** `--base-port` is QUORATE_BASE_PORT. */
function setting(command: Command, flag: string, value: string, description: string): Option {
  // etcd and `snapshot restore` call this flag `--data-dir`.
  const also = flag === "dir" ? "--data-dir, " : "";
  return new Option(`${also}--${flag} ${value}`, description).env(settingEnvName(command, flag));
}

/** A `Command` with shorthands for common declarations. */
export class QuorateCommand extends Command {
  override createCommand(name?: string): QuorateCommand {
    return new QuorateCommand(name);
  }

  subcommand(usage: string, description: string): QuorateCommand {
    return this.command(usage).description(description);
  }

  /** Adds a flag that can also be set by an environment variable. */
  setting(flag: string, value: string, description: string, parse: (text: string) => unknown = String): this {
    return this.addOption(setting(this, flag, value, description).argParser(parse));
  }

  /** A setting that must be one of `words`. */
  choice(flag: string, value: string, description: string, words: readonly string[]): this {
    return this.addOption(setting(this, flag, value, description).choices(words));
  }

  /** A boolean setting. The flag alone means true. */
  switch(flag: string, description: string): this {
    return this.addOption(setting(this, flag, "[bool]", description).preset("true").argParser(parseBoolean));
  }

  /** Shows these lines in the help. */
  examples(...lines: readonly string[]): this {
    return this.addHelpText(
      "after",
      withRunnableCommands(`\nExample:\n${lines.map((line) => `  ${line}`).join("\n")}`),
    );
  }

  /** `use` gets the global flags, then this command's arguments, and then its own flags. */
  run<Given extends readonly unknown[]>(use: (globals: Globals, ...given: Given) => Promise<void>): this {
    return this.action((...given) => use(globalsOf(this), ...(given.slice(0, -1) as unknown as Given)));
  }
}
