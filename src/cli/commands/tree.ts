/** `quorate tree`: prints the keys as a tree of folders, with the number of keys in each. */
import type { Client } from "../../client/client.ts";
import { type CallLimits, type QuorateCommand, wholeNumber, withClient } from "../globals.ts";
import type { TreeNode } from "../output.ts";

interface TreeOptions {
  readonly separator: string;
  readonly depth: number;
  readonly limit: number;
  readonly rev?: number;
}

export function registerTree(program: QuorateCommand): void {
  program
    .subcommand("tree", "the keys as folders, and how many are in each")
    .argument("[prefix]", "show only keys that begin with this", "")
    .option("--separator <text>", "ends the name of a folder", "/")
    .option("--depth <n>", "how many levels", wholeNumber(1), 2)
    .option("--limit <n>", "the most entries of each folder", wholeNumber(1, 1_000), 100)
    .option("--rev <n>", "the store as it was at this revision", wholeNumber(0))
    .examples("$ quorate tree", "$ quorate tree jobs/ --depth 3")
    .run(async (globals, prefix: string, options: TreeOptions) => {
      const tree = await withClient(globals, (client, call) => read(client, call, prefix, options, options.depth));
      const { formatTree } = await import("../output.ts");
      process.stdout.write(formatTree(new TextEncoder().encode(prefix), tree, globals));
    });
}

/** Reads the whole tree at the revision of the first request, so that it is consistent. */
async function read(
  client: Client,
  call: CallLimits,
  prefix: string | Uint8Array,
  options: TreeOptions,
  depth: number,
): Promise<Pick<TreeNode, "below" | "more">> {
  const { separator, limit, rev: revision } = options;
  const { header, entries, more } = await client.children(prefix, { ...call, separator, limit, revision });
  const at = { ...options, rev: revision || header.revision };
  const below: TreeNode[] = [];
  for (const entry of entries) {
    const isOpen = entry.isFolder && depth > 1;
    const inside = isOpen ? await read(client, call, entry.key, at, depth - 1) : { below: [], more: false };
    below.push({ ...entry, ...inside });
  }
  return { below, more };
}
