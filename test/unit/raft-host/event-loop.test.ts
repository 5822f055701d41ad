import { expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { term } from "../../../src/base/ids.ts";
import { OwnedClock } from "../../../src/platform/clock.ts";
import { openMember } from "../../../src/raft-host/data-dir/open.ts";
import { RaftHost } from "../../../src/raft-host/raft-host.ts";
import { checkedOptions } from "../../../src/server/checked-options.ts";
import { MetricsSink } from "../../../src/server/metrics/histograms.ts";
import { SimulatedWorld } from "../../../src/testing/world.ts";

test("a caller that immediately retries a rejected command does not starve the event loop", async () => {
  const world = new SimulatedWorld({ seed: 1 });
  const boot = world.host("n1").boot();
  const clock = new OwnedClock(boot.clock);
  const options = checkedOptions({ name: "n1", bootstrap: { kind: "alone" } });
  const raftHost = await world.settle(
    openMember({ ...boot, clock }, options, new Promise(() => {})).then(
      (opened) => new RaftHost({ ...boot, clock }, options, new MetricsSink(), opened),
    ),
  );
  await world.settle(raftHost.start([], () => Promise.reject(new Error("nobody asks"))));
  await world.runFor(100);
  let attempts = 0;
  let attemptsBefore = Infinity;
  clock.defer(() => {
    attemptsBefore = attempts;
  });
  const put = { kind: "put", key: encodeUtf8("a"), value: encodeUtf8("1") } as const;
  const repeat = async (): Promise<void> => {
    for (; attempts < 20; attempts++) {
      const refused = raftHost.propose(put, clock.now() + 1_000, { onlyInTerm: term(99) });
      await refused.catch((error: unknown) => expect(error).toMatchObject({ code: "NOT_LEADER" }));
    }
  };
  await world.settle(repeat());
  expect(attemptsBefore).toBeLessThanOrEqual(1);
  await world.settle(raftHost.close());
});
