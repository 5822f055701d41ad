/** If a proxy responds by itself, the client's error includes the status and the redirect target. */
import { createServer } from "node:http";
import { expect, it } from "vitest";
import { connect } from "../../src/index.ts";
import { listen } from "../support/listen.ts";

it.each([
  [301, "https://db.example.org/", /301 Moved Permanently.* redirects to https:\/\/db\.example\.org\//],
  [401, undefined, /401 Unauthorized/],
  [503, undefined, /503 Service Unavailable/],
])("%i is named in the client's error", async (status, location, expected) => {
  const proxy = createServer((_, response) => {
    response.writeHead(status, location === undefined ? {} : { location }).end();
  });
  const port = await listen(proxy);
  await expect(
    (async () => {
      await using client = await connect({ endpoints: [`127.0.0.1:${port}`], dialTimeoutMs: 500 });
      await client.get("a");
    })(),
  ).rejects.toThrow(expected);
});
