/** `quorate lease`: grants, renews, inspects and revokes leases. */
import { formatId, type LeaseId } from "../../base/ids.ts";
import type { QuorateCommand } from "../command.ts";
import { print, requestAndPrint, withClient } from "../connection.ts";
import { EXIT, fail, SilentExit } from "../exit.ts";
import { wholeNumber } from "../flags.ts";
import type { Globals } from "../globals.ts";
import { parseLease } from "../kv/operations.ts";

const ID = "hexadecimal, as `lease grant` prints it";

export function registerLease(program: QuorateCommand): void {
  const lease = program
    .subcommand("lease", "grant, revoke, keep alive, inspect or list leases")
    .examples("$ quorate lease grant 60", "$ quorate put service up --lease 694d5765fc71500b", "$ quorate lease list");

  lease
    .subcommand("grant", "create a lease")
    .argument(
      "<ttl>",
      "TTL: seconds until the lease expires unless it is kept alive",
      wholeNumber(-Number.MAX_SAFE_INTEGER),
    )
    .examples("$ quorate lease grant 60")
    .run((globals, ttl: number) =>
      withErrorPrefix("failed to grant lease", requestAndPrint(globals, { kind: "leaseGrant", ttl })),
    );

  lease
    .subcommand("revoke", "revoke a lease and delete its keys")
    .argument("<lease-id>", ID, parseLease)
    .examples("$ quorate lease revoke 694d5765fc71500b")
    .run((globals, id: LeaseId) =>
      withErrorPrefix("failed to revoke lease", requestAndPrint(globals, { kind: "leaseRevoke", id }, { lease: id })),
    );

  lease
    .subcommand("timetolive", "show a lease's remaining TTL")
    .argument("<lease-id>", ID, parseLease)
    .option("--keys", "list the attached keys")
    .examples("$ quorate lease timetolive 694d5765fc71500b --keys")
    .run((globals, id: LeaseId, { keys = false }: { readonly keys?: boolean }) =>
      requestAndPrint(globals, { kind: "leaseTimeToLive", id, keys }, { keys }),
    );

  lease
    .subcommand("list", "list the leases")
    .examples("$ quorate lease list")
    .run((globals) => requestAndPrint(globals, { kind: "leaseList", onlyReadable: true }));

  lease
    .subcommand("keep-alive", "keep a lease alive until Ctrl-C, or until it expires or is revoked")
    .argument("<lease-id>", ID, parseLease)
    .option("--once", "renew it once")
    .examples("$ quorate lease keep-alive 694d5765fc71500b")
    .run((globals, id: LeaseId, { once = false }: { readonly once?: boolean }) => keepAlive(globals, id, once));
}

async function keepAlive(globals: Globals, id: LeaseId, once: boolean): Promise<void> {
  const { StoreError } = await import("../../base/errors.ts");
  await withClient(globals, async (client, { signal, timeoutMs }) => {
    if (once) {
      const response = await client.request({ kind: "leaseKeepAlive", id }, { signal, timeoutMs });
      // etcdctl's exit code.
      if (response.result.ttl <= 0) fail("badConnection", new StoreError("LEASE_NOT_FOUND").message);
      await print(globals, response);
      return;
    }
    try {
      for await (const { header, ttl } of client.lease.keepAlive(id, { signal })) {
        await print(globals, { header, result: { kind: "leaseKeepAlive", id, ttl } });
      }
    } catch (error) {
      // Ctrl-C is the normal way to stop.
      if (signal.aborted) throw new SilentExit(EXIT.interrupted);
      if (!StoreError.is(error, "LEASE_NOT_FOUND") && !StoreError.is(error, "TIMEOUT")) throw error;
      if (globals.format === "simple") {
        process.stdout.write(`lease ${formatId(id).padStart(16, "0")} expired or revoked.\n`);
      }
    }
  });
}

/** Prefixes the error message with the failed action, as etcdctl does. */
async function withErrorPrefix<T>(what: string, promise: Promise<T>): Promise<T> {
  const { StoreError } = await import("../../base/errors.ts");
  try {
    return await promise;
  } catch (error) {
    if (!StoreError.is(error)) throw error;
    const { code, outcome, details, message } = error;
    throw new StoreError(code, { outcome, details, message: `${what} (${message})`, cause: error });
  }
}
