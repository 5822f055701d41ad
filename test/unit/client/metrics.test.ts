import { expect, test } from "vitest";
import { leaseId } from "../../../src/base/ids.ts";
import { PUT, responseOf, Script } from "./scripted.ts";

test("a client records its calls, their latency including retries, and their errors", async () => {
  const script = await Script.open(1);
  const { client, world } = script;
  const later = <T>(ms: number, value: T): Promise<T> =>
    new Promise((resolve) => world.clock.after(ms, () => resolve(value)));
  script.member(1).respond = () => later(3, PUT);
  await script.settle(client.put("a", "1"));
  await script.settle(client.namespace("b/").put("a", "1"));
  const id = leaseId(7n);
  script.member(1).respond = () => later(40, responseOf({ kind: "leaseKeepAlive", id, ttl: 0 }));
  expect((await script.failure(client.lease.keepAliveOnce(id))).error.code).toBe("LEASE_NOT_FOUND");
  script.member(1).rejects("COMPACTED");
  expect((await script.failure(client.get("a", { revision: 1 }))).error.code).toBe("COMPACTED");
  const lines = client.metrics().split("\n");
  const figure = (name: string, labels: string): string | undefined =>
    lines.find((line) => line.startsWith(`quorate_client_${name}{${labels}} `))?.split(" ")[1];
  expect(figure("request_duration_seconds_count", 'request="put"')).toBe("2");
  expect(figure("request_duration_seconds_bucket", 'le="0.001",request="put"')).toBe("0");
  expect(figure("request_duration_seconds_bucket", 'le="0.004",request="put"')).toBe("2");
  expect(Number(figure("request_duration_seconds_sum", 'request="leaseKeepAlive"'))).toBeCloseTo(0.04);
  expect(figure("errors_total", 'request="leaseKeepAlive",code="LEASE_NOT_FOUND"')).toBe("1");
  expect(figure("errors_total", 'request="range",code="COMPACTED"')).toBe("1");
});
