/** `quorate ui`: serves the web UI through a local proxy, so that the browser needs no certificate. */
import { onceAborted } from "../../base/abort.ts";
import { StoreError } from "../../base/errors.ts";
import type { QuorateCommand } from "../command.ts";
import { connectionOf, requireRunning, withClient } from "../connection.ts";
import { wholeNumber } from "../flags.ts";

export function registerUi(program: QuorateCommand): void {
  program
    .subcommand("ui", "serve the web UI locally, with this command's certificates and user")
    .option("--port <n>", "local port; 0 picks a free one", wholeNumber(0, 65_535), 7_499)
    .examples("$ quorate ui --endpoints https://n1:7400 \\", "    --cacert ca.crt --cert me.crt --key me.key")
    .addHelpText(
      "after",
      `
Runs until you press Ctrl-C. The address that it prints has a random path.
Keep that address secret: it gives the permissions of this command.`,
    )
    .run(async (globals, { port }: { readonly port: number }) => {
      const { endpoints, tls, dialTimeoutMs } = globals;
      await withClient(globals, async (client, call) => {
        // Report a wrong address, certificate or password here, instead of showing an empty web UI.
        await requireRunning(client, endpoints, call);
        await client.members.list({ ...call, linearizable: false }).catch((error: unknown) => {
          // Without `--user`, the web UI prompts for credentials.
          if (globals.user !== undefined || !StoreError.is(error, "UNAUTHENTICATED")) throw error;
        });
        const { username, password, token } = await connectionOf(globals);
        const tokenOf = async (): Promise<string | undefined> => {
          if (username === undefined) return globals.token;
          const request = { kind: "authenticate", name: username, password: password ?? "" } as const;
          return client.request(request, call).then(
            ({ result }) => result.token,
            (error: unknown) => {
              if (!StoreError.is(error, "AUTH_NOT_ENABLED")) throw error;
              return undefined;
            },
          );
        };
        const { serveUi } = await import("../ui/proxy.ts");
        const credentials = { username, password, token };
        const listener = await serveUi({ endpoints, tls, port, dialTimeoutMs, login: credentials, tokenOf });
        process.stdout.write(`${listener.url}\n`);
        const { signal } = call;
        await new Promise<void>((resolve) => onceAborted(signal, resolve));
        await listener.close();
      });
    });
}
