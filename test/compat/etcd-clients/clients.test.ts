/**
 * Unmodified third-party etcd clients against one quorate member. Each program must print the same as on etcd 3.7.4
 * (`expected/`, written by `npx tsx test/compat/etcd-clients/run.ts --etcd BINARY --record`). A program is skipped if
 * its tool is missing or its package registry is unreachable, or fails with `QUORATE_REQUIRE_CLIENTS=1`. jetcd and
 * Patroni run only through `npx tsx test/compat/etcd-clients/run.ts`.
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
