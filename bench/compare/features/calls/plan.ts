/** What the benchmark `features` asks of a client, in terms that each interface has. bench/load/etcd/calls.go reads it too. */

export interface Put {
  readonly key: string;
  readonly value: string;
}

/**
 * Each call results in a size: the number of keys, events or bytes that it got, or else 1. Lease ids are decimal. A caller
 * reads each key and value that it gets as text, as most applications do.
 */
export type Call =
  | ({ readonly op: "put" } & Put)
  | {
      readonly op: "get";
      readonly key: string;
      readonly prefix?: boolean;
      readonly byValue?: boolean;
      readonly keysOnly?: boolean;
      /** The caller reads the bytes, and makes no text. */
      readonly asBytes?: boolean;
    }
  /** Reads a prefix in pages. */
  | { readonly op: "list"; readonly key: string }
  /** Deletes a prefix, and gets the deleted values. */
  | { readonly op: "delete"; readonly key: string }
  /** Makes the puts if `key` does not exist. */
  | { readonly op: "txn"; readonly key: string; readonly puts: readonly Put[] }
  /** Watches a prefix until `count` events have arrived. */
  | { readonly op: "watch"; readonly key: string; readonly revision: number; readonly count: number }
  /** Keeps a map of the JSON values below a prefix, until it has `count` keys. */
  | { readonly op: "config"; readonly key: string; readonly count: number }
  /** Grants a lease, renews it, and revokes it. */
  | { readonly op: "lease" }
  /** Lists the keys of a lease, and revokes it. */
  | { readonly op: "revoke"; readonly lease: string }
  /** Locks and unlocks. */
  | { readonly op: "lock"; readonly key: string }
  | { readonly op: "compact"; readonly revision: number }
  | { readonly op: "hash" }
  | { readonly op: "snapshot" };

export interface Plan {
  readonly calls: readonly Call[];
  /** How many calls are in flight at a time. */
  readonly callers: number;
}

/** Makes a call through one interface. */
export type Caller = (call: Call) => Promise<number>;

export const LEASE_TTL = 600;

/** Counts the items. `read` returns the length of an item's key and value, so that no compiler can leave the reading out. */
export function countRead<T>(items: readonly T[], read: (item: T) => number): number {
  let count = 0;
  for (const item of items) if (read(item) > 0) count++;
  return count;
}

/** Resolves to the sum of the results' sizes. */
export async function runPlan({ calls, callers }: Plan, caller: Caller): Promise<number> {
  let [next, sum] = [0, 0];
  const loop = async (): Promise<void> => {
    while (next < calls.length) {
      const size = await caller(calls[next++]!);
      sum += size;
    }
  };
  await Promise.all(Array.from({ length: callers }, loop));
  return sum;
}

/** Adds up the sizes of the items, and stops at `limit`. */
export async function total<T>(
  items: AsyncIterable<T>,
  sizeOf: (item: T) => number,
  limit: number = Infinity,
): Promise<number> {
  let sum = 0;
  for await (const item of items) {
    sum += sizeOf(item);
    if (sum >= limit) break;
  }
  return sum;
}
