/**
 * Other people's clients, unmodified, on one member of quorate: each program prints what it prints on etcd 3.7.4 (`expected/`, written by
 * `npx tsx test/compat/etcd-clients/run.ts --etcd BINARY --record`). Where a tool is missing, or the registry of its packages does not answer, the program
 * is skipped by name; with `QUORATE_REQUIRE_CLIENTS=1` it fails. jetcd and Patroni run by `npx tsx test/compat/etcd-clients/run.ts` only.
 */
import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { QUORATE } from "../../support/etcd-cluster.ts";
import { expectedFile, hasTool, PROGRAMS, transcript, Unreachable } from "../../support/etcd-programs.ts";

const isRequired = process.env.QUORATE_REQUIRE_CLIENTS === "1";

for (const program of PROGRAMS.filter(({ inCi }) => inCi)) {
  // Go compiles gRPC for minutes the first time.
  test.skipIf(!isRequired && !hasTool(program))(
    `${program.name} prints what it prints on etcd (needs ${program.tool})`,
    { timeout: 600_000, concurrent: true },
    async ({ skip }) => {
      const printed = await transcript(program, QUORATE).catch((error: unknown) => {
        if (isRequired || !(error instanceof Unreachable)) throw error;
        return skip(error.message);
      });
      expect(printed).toBe(readFileSync(expectedFile(program), "utf8"));
    },
  );
}
