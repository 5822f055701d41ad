/** `quorate bootstrap`: makes a waiting replica with the autopilot bootstrap a cluster. */

import { StoreError } from "../../base/errors.ts";
import type { ReplicaCommands } from "../../embed/replica-commands.ts";
import type { ClientTls } from "../../embed/tls.ts";
import type { QuorateCommand } from "../command.ts";
import { fail } from "../exit.ts";

/** The replica at a peer address, with the credentials of the command line. */
export async function replicaAt(
  address: string,
  secretFile: string | undefined,
  tls: ClientTls | undefined,
): Promise<ReplicaCommands & { readonly url: string }> {
  const [{ secretOf }, { commandsFor }] = await Promise.all([
    import("../cluster/config.ts"),
    import("../../embed/replica-commands.ts"),
  ]);
  const url = address.includes("://") ? address : `${tls === undefined ? "ws" : "wss"}://${address}`;
  const { bootstrap, recover } = await commandsFor(url, secretOf(secretFile), tls);
  return {
    url,
    bootstrap: () => bootstrap().catch(explain),
    recover: (request, signal) => recover(request, signal).catch(explain),
  };
}

const LINE_END =
  "a line end may be the cause: --secret-file drops the one at the end of its file, but QUORATE_SECRET and the option `secret` keep it";

/** The usual hint for a failed connection names `--endpoints`, which these commands do not use. */
function explain(error: unknown): never {
  if (StoreError.is(error) && error.message.includes("wrong cluster secret"))
    fail("error", `${error.message} (${LINE_END})`);
  if (!StoreError.is(error, "UNAVAILABLE") || error.details.isBackupTarget === true) throw error;
  fail("badConnection", `${error.message} (give the peer address of a running replica)`);
}

export function registerBootstrap(program: QuorateCommand): void {
  program
    .subcommand("bootstrap", "bootstrap an empty cluster on a replica with the autopilot")
    .argument("<peer-url>", "the peer address of one waiting replica; run this once, and only if no cluster exists")
    .setting("secret-file", "<file>", "file that holds the cluster secret (the value of QUORATE_SECRET)")
    .examples("$ quorate bootstrap ws://10.0.0.7:7401 --secret-file secret")
    .run(async ({ tls }, address: string, { secretFile }: { readonly secretFile?: string }) => {
      const { url, bootstrap } = await replicaAt(address, secretFile, tls);
      await bootstrap();
      process.stdout.write(`Bootstrapped a cluster at ${url}\n`);
    });
}
