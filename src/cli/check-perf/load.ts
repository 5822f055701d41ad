/** The load generator of `check perf`. Each client has its own connection and one write in flight. */

import { randomFillSync } from "node:crypto";
import { encodeUtf8 } from "../../base/bytes.ts";
import type { Client } from "../../client/client.ts";
import { connect } from "../../embed/connect.ts";
import { quoted } from "../../platform/node/own-command.ts";
import { connectionOf, withClient } from "../connection.ts";
import { fail, textOf } from "../exit.ts";
import type { Globals } from "../globals.ts";
import { ProgressBar } from "../output/progress.ts";
import { Latencies, type Load, RateLimiter, verdict } from "./profiles.ts";

const KEY_BYTES = 256;
const RANDOM_BYTES = 9;
/** Random bytes are generated for this many keys at once. One call per key would cost more than the rest of a write. */
const KEYS_PER_FILL = 1_000;
const VALUE = new Uint8Array(1_024);
const CLEANUP_MS = 30_000;
/** Long enough that no write times out, because the test measures write latency. */
const NO_TIMEOUT_MS = 3_600_000;

export interface PerfCheck {
  readonly load: Load;
  readonly prefix: string;
  readonly durationMs: number;
  readonly compact: boolean;
}

/** Returns whether the cluster passes. */
export async function checkPerf(globals: Globals, check: PerfCheck): Promise<boolean> {
  const { load, prefix, durationMs } = check;
  return withClient(globals, async (client, { signal, timeoutMs }) => {
    const found = await client.get(prefix, { prefix: true, limit: 1, keysOnly: true, signal, timeoutMs });
    if (found.kvs.length > 0) {
      fail("invalidInput", `prefix "${prefix}" has keys. Delete with \`quorate del --prefix ${quoted(prefix)}\` first`);
    }
    const clients: Client[] = [];
    const latencies = new Latencies();
    const errors = new Map<string, number>();
    const bar = new ProgressBar((seconds) => String(Math.floor(seconds)));
    let seconds = 0;
    try {
      // Closing a client cancels its requests, so one abort listener covers all clients.
      signal.addEventListener("abort", () => {
        for (const each of clients) void each.close();
      });
      for (let i = 0; i < load.clients; i++) {
        const each = await connect(await connectionOf(globals));
        clients.push(each);
        // Warm up: the first read connects, and the second one switches to the leader. Otherwise the first second of
        // the test would measure handshakes.
        for (let i = 0; i < 2; i++) await each.get(prefix, { limit: 1, keysOnly: true, signal, timeoutMs });
      }
      const keys = new RandomKeys(prefix);
      const startedAt = performance.now();
      const until = startedAt + durationMs;
      const rate = new RateLimiter(
        load,
        () => performance.now(),
        (now) => now < until && !signal.aborted,
      );
      const released = setInterval(() => rate.release(), 1);
      const shown = setInterval(() => bar.show((performance.now() - startedAt) / 1000, durationMs / 1000), 200);
      try {
        await Promise.all(
          clients.map(async (each) => {
            while (await rate.acquire()) {
              const at = performance.now();
              try {
                await each.put(keys.next(), VALUE, { timeoutMs: NO_TIMEOUT_MS });
                latencies.add((performance.now() - at) / 1000);
              } catch (error) {
                const text = textOf(error);
                errors.set(text, (errors.get(text) ?? 0) + 1);
              }
            }
          }),
        );
        seconds = (performance.now() - startedAt) / 1000;
      } finally {
        clearInterval(shown);
        clearInterval(released);
        rate.stop();
      }
      bar.show(durationMs / 1000, durationMs / 1000);
    } finally {
      bar.end();
      for (const each of clients) await each.close();
    }
    await cleanUp(client, check);
    signal.throwIfAborted();
    const { lines, passed } = verdict({ latencies, errors, seconds }, load.rate);
    process.stdout.write(lines.map((line) => `${line}\n`).join(""));
    return passed;
  });
}

/** Deletes the keys of the test, also after Ctrl-C. */
async function cleanUp(client: Client, { prefix, compact }: PerfCheck): Promise<void> {
  try {
    const { header } = await client.delete(prefix, { prefix: true, timeoutMs: CLEANUP_MS });
    if (!compact) return;
    process.stdout.write(`Compacting with revision ${header.revision}\n`);
    await client.compact(header.revision, { physical: true, timeoutMs: CLEANUP_MS });
    process.stdout.write(`Compacted with revision ${header.revision}\n`);
  } catch (error) {
    const text = textOf(error);
    process.stdout.write(`FAIL: Cleanup failed during key deletion: ERROR(${text})\n`);
  }
}

/** Random keys spread the writes over the whole keyspace. */
class RandomKeys {
  readonly #prefix: Uint8Array;
  readonly #random = new Uint8Array(KEYS_PER_FILL * RANDOM_BYTES);
  #at = this.#random.length;

  constructor(prefix: string) {
    this.#prefix = encodeUtf8(prefix);
  }

  next(): Uint8Array {
    if (this.#at === this.#random.length) {
      randomFillSync(this.#random);
      this.#at = 0;
    }
    const key = new Uint8Array(this.#prefix.length + KEY_BYTES);
    key.set(this.#prefix);
    key.set(this.#random.subarray(this.#at, this.#at + RANDOM_BYTES), this.#prefix.length);
    this.#at += RANDOM_BYTES;
    return key;
  }
}
