/** A tunnel that never opens must not keep its socket, and with it the process. */
import { once } from "node:events";
import { createServer } from "node:http";
import type { Duplex } from "node:stream";
import { expect, onTestFinished, test, vi } from "vitest";
import { NodeClock } from "../../../src/platform/node/clock.ts";
import { azureTarget } from "../../../src/platform/node/targets/azure.ts";
import { s3Target } from "../../../src/platform/node/targets/s3.ts";
import { listen } from "../../support/listen.ts";

/** Long timers run a hundred times as fast. */
class HastyClock extends NodeClock {
  override after(ms: number, run: () => void) {
    return super.after(ms >= 10_000 ? ms / 100 : ms, run);
  }
}

const LOCATION = { bucket: "bucket", prefix: "", endpoint: "https://127.0.0.1:1" };

test.for([
  ["S3", "nothing", ""],
  ["S3", "only its status", "HTTP/1.1 200 OK\r\n\r\n"],
  ["Azure", "nothing", ""],
] as const)("a tunnel to %s is closed if the proxy sends %s", async ([store, , response]) => {
  const proxy = createServer();
  const env = {
    HTTPS_PROXY: `http://127.0.0.1:${await listen(proxy)}`,
    QUORATE_BACKUP_USE_PROXY: "true",
    NO_PROXY: "",
    no_proxy: "",
    AWS_ACCESS_KEY_ID: "id",
    AWS_SECRET_ACCESS_KEY: "key",
    AWS_PROFILE: undefined,
    AWS_EC2_METADATA_DISABLED: "true",
    AZURE_STORAGE_KEY: btoa("key"),
  };
  for (const [name, value] of Object.entries(env)) vi.stubEnv(name, value);
  onTestFinished(() => void vi.unstubAllEnvs());
  const target =
    store === "S3"
      ? await s3Target({ ...LOCATION, region: "us-east-1" }, new HastyClock())
      : azureTarget({ ...LOCATION, account: "account" }, new HastyClock());
  const abort = new AbortController();
  const listing = target.list("", abort.signal);
  const [, client] = (await once(proxy, "connect")) as [unknown, Duplex];
  client
    .on("error", () => {})
    .resume()
    .write(response);
  abort.abort(new Error("closed"));
  await expect(listing).rejects.toThrow("closed");
  await Promise.race([once(client, "end"), once(client, "close")]);
  client.destroy();
});
