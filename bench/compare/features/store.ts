/** The data of one cluster. The same seed gives each cluster the same keys and values. */
import { createCipheriv, createHash } from "node:crypto";
import { type Client, type LeaseId, op } from "../../../src/index.ts";
import { generator } from "../../support/keys.ts";
import type { Cluster } from "../cluster.ts";
import type { Put } from "./calls/plan.ts";

/** etcd's default limit of operations in a transaction is 128. */
export const TXN_PUTS = 100;
const TXN_BYTES = 500_000;
const WRITERS = 4;
const TEXT_BYTES = 4 << 20;

export class Store {
  readonly cluster: Cluster;
  /** Prepares the measurements. Its own CPU time does not count. */
  readonly client: Client;
  readonly protocol: "quorate" | "etcd";
  readonly random: (below: number) => number;
  readonly #seed: number;
  /** Values are parts of this random text. */
  readonly #text: string;
  readonly #filled = new Map<string, number>();
  #prefixes = 0;

  constructor(cluster: Cluster, client: Client, protocol: Store["protocol"], seed: number) {
    this.cluster = cluster;
    this.client = client;
    this.protocol = protocol;
    this.random = generator(seed);
    this.#seed = seed;
    const key = createHash("sha256").update(String(seed)).digest();
    this.#text = createCipheriv("aes-256-ctr", key, Buffer.alloc(16))
      .update(Buffer.alloc(TEXT_BYTES))
      .toString("base64");
  }

  /**
   * Puts of the keys 0 to `count - 1`, in random order. Each hundred keys have a directory. The values are JSON strings.
   * Their sizes lie between an eighth of `bytes` and four times `bytes`, with a mean of about `bytes`.
   */
  puts(prefix: string, count: number, bytes: number): Put[] {
    const random = generator(this.#seed);
    const puts: Put[] = [];
    for (let i = 0; i < count; i++) {
      const length = Math.round(bytes * 2 ** (random(5_000) / 1_000 - 3));
      const start = random(this.#text.length - length);
      const key = `${directoryOf(prefix, Math.floor(i / 100))}${i % 100}`;
      const at = random(i + 1);
      puts[i] = puts[at]!;
      puts[at] = { key, value: `"${this.#text.slice(start, start + length)}"` };
    }
    return puts;
  }

  newPrefix(): string {
    return `new-${this.#prefixes++}/`;
  }

  /** Writes the puts in transactions of up to `each`. Resolves to the first of their revisions. */
  async write(puts: readonly Put[], { each = TXN_PUTS, lease }: { each?: number; lease?: LeaseId } = {}) {
    const first = (await this.revision()) + 1;
    let next = 0;
    const loop = async (): Promise<void> => {
      while (next < puts.length) {
        const ops = [];
        for (let bytes = 0; ops.length < each && bytes < TXN_BYTES && next < puts.length;) {
          const { key, value } = puts[next++]!;
          ops.push(op.put(key, value, { lease }));
          bytes += value.length;
        }
        await this.client
          .txn()
          .then(...ops)
          .commit();
      }
    };
    await Promise.all(Array.from({ length: WRITERS }, loop));
    return first;
  }

  /** Writes the keys of a prefix, unless that was done before. Resolves to the first of their revisions. */
  async fill(prefix: string, count: number, bytes: number): Promise<number> {
    if (!this.#filled.has(prefix)) this.#filled.set(prefix, await this.write(this.puts(prefix, count, bytes)));
    return this.#filled.get(prefix)!;
  }

  async revision(): Promise<number> {
    return (await this.client.get("none")).header.revision;
  }
}

export const directoryOf = (prefix: string, directory: number): string => `${prefix}tenant-${directory}/`;
