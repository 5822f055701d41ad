/** `quorate version`. */
import { VERSION } from "../../base/version.ts";
import type { QuorateCommand } from "../command.ts";

export const VERSION_TEXT: string = `quorate version: ${VERSION}\nAPI version: 3.6`;

export function registerVersion(program: QuorateCommand): void {
  program
    .subcommand("version", "print the version")
    .examples("$ quorate version")
    .action(() => {
      process.stdout.write(`${VERSION_TEXT}\n`);
    });
}
