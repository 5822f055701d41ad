/** The follow-up commands that `member` prints work as printed. */

import { rmSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import { memberId, revision, term } from "../../../src/base/ids.ts";
import { NodeClock } from "../../../src/platform/node/clock.ts";
import { Header, type Member } from "../../../src/protocol/key-value.ts";
import type { Response } from "../../../src/protocol/responses.ts";
import { ClientListener } from "../../../src/server/listeners/websocket.ts";
import { WebSocketNetwork } from "../../../src/transport/node/websocket.ts";
import { quorate, startCluster, temporaryDir } from "../../support/cli.ts";
import { STAMP, serviceOf } from "../../support/service.ts";

test("an interrupted replacement prints the command that completes it, and a running member is not replaced", async () => {
  const place = { peerUrls: ["ws://127.0.0.1:2"], clientUrls: [], isLearner: false };
  const lost: Member = { ...place, id: memberId(2n), name: "n2" };
  const added: unknown[] = [];
  const response = (more: object): Response => ({
    header: new Header(STAMP.clusterId, STAMP.memberId, revision(5), term(2)),
    result: { kind: "members", members: [self, lost], ...more },
  });
  // A member whose cluster loses its quorum between the two changes. Like etcd, it has no stats.
  const service = serviceOf(new NodeClock(), {
    handle: async (request) => {
      if (request.kind === "stats") throw new StoreError("NOT_SUPPORTED_BY_ETCD");
      if (request.kind !== "memberAdd") return response({});
      added.push(request.peerUrls);
      if (added.length === 1) throw new StoreError("MEMBER_NOT_ENOUGH_STARTED");
      return response({ member: { ...lost, name: "" } });
    },
  });
  const listener = new ClientListener(service, {
    network: new WebSocketNetwork(),
    url: "ws://127.0.0.1:0",
    allowedOrigins: [],
    maxFrameBytes: 2 << 20,
  });
  const url = await listener.listen();
  onTestFinished(() => listener.close());
  const self: Member = { ...place, id: STAMP.memberId, name: "n1", clientUrls: [url] };

  const running = await quorate(["member", "replace", "n1", "--endpoints", url]);
  expect(running).toMatchObject({ code: 1, stderr: expect.stringContaining("n1 is running and has its data") });

  const stopped = await quorate(["member", "replace", "n2", "--endpoints", url]);
  expect(stopped.code).toBe(1);
  const [, printed] = /run `quorate (.*)`/.exec(stopped.stderr)!;
  expect(await quorate(printed!.split(" "))).toMatchObject({ code: 0 });
  expect(added).toEqual([lost.peerUrls, lost.peerUrls]);
});

test("member replace brings a lost member back, without a warning that the former one was removed", {
  tags: ["nightly"],
}, async () => {
  const dir = temporaryDir();
  const { launcher, ready, endpoints } = await startCluster(dir);
  const { pid } = ready.members.find(({ name }) => name === "n3")!;
  rmSync(join(dir, "n3"), { recursive: true });
  process.kill(pid, "SIGKILL");
  await launcher.until(({ stderr }) => stderr.includes("restart it with"));
  expect(await quorate(["member", "replace", "n3", "--endpoints", endpoints])).toMatchObject({ code: 0 });
  await launcher.until(({ stdout, stderr }) => (stdout + stderr).split("n3 is up").length > 2);
  expect(launcher.stdout + launcher.stderr).not.toContain("MEMBER_REMOVED");
  launcher.kill("SIGTERM");
  await launcher.ended;
});
