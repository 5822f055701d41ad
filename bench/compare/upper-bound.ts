/**
 * The upper bound as a contender: a raw pipe that shows the most this machine could do with the same parts
 * (upper-bound-member.ts).
 */
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { RUN_TS } from "../../scripts/run-ts-flags.ts";
import { freeBlock } from "../../src/platform/node/ports.ts";
import type { Contender, LoadKind } from "./cluster.ts";
import { logFile, Member, startAll } from "./cluster.ts";

const MEMBER = fileURLToPath(new URL("./upper-bound-member.ts", import.meta.url));
const LOADER = fileURLToPath(new URL("../load/upper-bound.ts", import.meta.url));
const OTHERS: readonly LoadKind[] = [
  ...(["overwrite", "get", "get-serializable", "mixed", "cas", "range"] as const),
  ...(["watch-one", "watch-many", "lease", "lock", "queue"] as const),
];

const upperBound = (title: string, note: string, flags: readonly string[]): Contender => ({
  name: title,
  note: `${title}: ${note}`,
  loader: [process.execPath, ...RUN_TS, LOADER],
  unsupported: Object.fromEntries(OTHERS.map((kind) => [kind, "it supports only puts"])),
  isFull: false,
  start: async (scratch, name, nodes) => {
    const base = await freeBlock(nodes);
    const ports = Array.from({ length: nodes }, (_, i) => base + i);
    const members = ports.map(
      (port, i) =>
        new Member(scratch, `p${i + 1}`, {
          // All clients connect to the leader.
          endpoint: `127.0.0.1:${base}`,
          isReady: () => isListening(port),
          logFile: logFile(scratch, `${name}-p${i + 1}`),
          command: [
            ...[process.execPath, ...RUN_TS, MEMBER, "--index", String(i), ...flags],
            ...["--ports", ports.join(","), "--dir", join(scratch.dir, `${name}-p${i + 1}`)],
          ],
        }),
    );
    await startAll(members);
    const unsupported = () => Promise.reject(new Error("the upper bound does not support membership changes"));
    return {
      members,
      leader: async () => members[0]!,
      replace: unsupported,
      addLearner: unsupported,
    };
  },
});

export const UPPER_BOUND: Contender = upperBound(
  "upper-bound",
  "sockets, msgpackr and one synchronous LevelDB write per batch on three nodes; no Raft, revisions or validation, so it is not a store",
  [],
);
export const UPPER_BOUND_WITH_KEYS: Contender = upperBound(
  "upper-bound-keys",
  "like upper-bound, but each node also adds the keys to quorate's index and writes the bytes to a second database",
  ["--keeps-keys"],
);

/** A WebSocket server responds to a plain request with "upgrade required", which shows that it listens. */
function isListening(port: number): Promise<boolean> {
  return fetch(`http://127.0.0.1:${port}`).then(
    async (response) => {
      await response.arrayBuffer();
      return true;
    },
    () => false,
  );
}
