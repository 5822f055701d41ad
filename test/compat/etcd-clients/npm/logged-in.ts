/** Logs in, and writes a key for each line on stdin. See `test/compat/etcd-clients/auth-failover.ts`. */
import { createInterface } from "node:readline";
import { setTimeout as delay } from "node:timers/promises";
import { Etcd3 } from "etcd3";

const hosts = process.env.ETCD_ENDPOINTS!.split(",").map((endpoint) => `http://${endpoint}`);
const user = process.env.ETCD_USER!;
const client = new Etcd3({ hosts, auth: { username: user, password: user } });

for await (const key of createInterface({ input: process.stdin })) {
  for (let isWritten = false; !isWritten;) {
    try {
      await client.put(key).value("x").exec();
      isWritten = true;
    } catch (error) {
      // Retry if a member is down. An authentication error fails the test.
      if (/auth|user|permission/i.test((error as Error).message)) throw error;
      await delay(100);
    }
  }
  console.log(key);
}
client.close();
