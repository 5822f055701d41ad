import { expect, onTestFinished, test, vi } from "vitest";
import { endpointUrl } from "../../../src/client/addresses.ts";
import { connect } from "../../../src/embed/connect.ts";
import { Node } from "../../../src/embed/node.ts";

test.each([
  ["n1", "ws://n1:7400"],
  ["10.0.0.1", "ws://10.0.0.1:7400"],
  ["[::1]", "ws://[::1]:7400"],
  ["[::1]:1", "ws://[::1]:1"],
  ["n1:80", "ws://n1:80"],
  ["proxy/quorate", "ws://proxy/quorate"],
  ["https://n1", "https://n1"],
])("the endpoint %s is %s", (endpoint, url) => {
  expect(endpointUrl(endpoint)).toBe(url);
});

test("a port alone is refused, because a URL would take it for an IP address", async () => {
  expect(() => endpointUrl("7400")).toThrow("write 127.0.0.1:7400");
  await expect(connect({ endpoints: "7400" })).rejects.toMatchObject({ code: "BAD_CONFIG" });
});

test("an endpoint that is no text is named", async () => {
  await expect(connect({ endpoints: ["127.0.0.1:1", undefined!] })).rejects.toThrow(
    "endpoints[1] must be an address, not undefined",
  );
});

test("connect reads QUORATE_ENDPOINTS, and an empty one counts as unset", async () => {
  onTestFinished(() => void vi.unstubAllEnvs());
  await using node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0" });
  vi.stubEnv("QUORATE_ENDPOINTS", `127.0.0.1:1, ${node.clientUrl}`);
  await using client = await connect();
  await client.put("a", "1");
  vi.stubEnv("QUORATE_ENDPOINTS", "");
  // An empty endpoint would be rejected here.
  await using _ = await connect();
});
