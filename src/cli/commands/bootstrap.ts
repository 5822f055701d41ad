/** `quorate bootstrap`: makes a waiting replica with the autopilot bootstrap a cluster. */
import type { QuorateCommand } from "../globals.ts";

export function registerBootstrap(program: QuorateCommand): void {
  program
    .subcommand("bootstrap", "bootstrap an empty cluster on a replica with the autopilot")
    .argument("<peer-url>", "the peer address of one waiting replica; run this once, and only if no cluster exists")
    .setting("secret-file", "<file>", "file that holds the cluster secret")
    .examples("$ quorate bootstrap ws://10.0.0.7:7401 --secret-file secret")
    .run(async ({ tls }, address: string, { secretFile }: { readonly secretFile?: string }) => {
      const [{ readSecret }, { bootstrapAt }] = await Promise.all([
        import("../config.ts"),
        import("../../node/bootstrap.ts"),
      ]);
      const url = address.includes("://") ? address : `${tls === undefined ? "ws" : "wss"}://${address}`;
      await bootstrapAt(url, secretFile === undefined ? undefined : readSecret(secretFile), tls);
      process.stdout.write(`Bootstrapped a cluster at ${url}\n`);
    });
}
