/** The store's counts of live data and history, compared with what a complete compaction leaves. */
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { del, Member, put } from "../../support/state.ts";

const key = fc.constantFrom("a", "b", "c", "a much longer name");
const step = fc.oneof(
  { weight: 4, arbitrary: fc.record({ kind: fc.constant("put"), key, bytes: fc.nat(40) }) },
  fc.record({ kind: fc.constant("delete"), key, isRange: fc.boolean() }),
  fc.record({ kind: fc.constant("compact"), back: fc.nat(3) }),
  fc.record({ kind: fc.constant("remove"), steps: fc.nat(5) }),
  fc.record({ kind: fc.constant("reload") }),
);

function countsOf({ machine }: Member) {
  const { indexBytes, recordBytes, live, keptTombstoneBytes } = machine.store.usage;
  return { indexBytes, recordBytes, live: { ...live }, keptTombstoneBytes };
}

test("the counts survive a restart, and the live data is what a complete compaction leaves", async () => {
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 40 }), (steps) => {
      const member = new Member();
      for (const one of steps) {
        const { revision, compactRevision } = member.machine;
        if (one.kind === "put") member.ask(put(one.key, "v".repeat(one.bytes)));
        else if (one.kind === "delete") member.ask(del(one.key, one.isRange ? "z" : undefined));
        else if (one.kind === "remove") member.machine.compactStep(one.steps);
        else if (one.kind === "reload") member.reload();
        else if (revision - one.back > Math.max(0, compactRevision)) {
          member.ask({ kind: "compact", revision: revision - one.back });
        }
      }
      member.dropAll();
      const before = countsOf(member);
      member.reload();
      expect(countsOf(member)).toEqual(before);

      member.ask(put("last"));
      const { live, ...all } = countsOf(member);
      member.ask({ kind: "compact", revision: member.machine.revision });
      member.dropAll();
      expect(countsOf(member)).toEqual({ ...live, live, keptTombstoneBytes: 0 });
      expect(member.machine.store.usage.compacted).toEqual({
        indexBytes: all.indexBytes - live.indexBytes,
        recordBytes: all.recordBytes - live.recordBytes,
      });
    }),
  );
});
