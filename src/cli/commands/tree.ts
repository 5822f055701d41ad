/** `quorate tree`: prints the keys as a tree of folders, with the number of keys in each. */
import type { Client } from "../../client/client.ts";
import type { QuorateCommand } from "../command.ts";
import { type CallLimits, withClient } from "../connection.ts";
import { wholeNumber } from "../flags.ts";
import type { TreeNode } from "../output/responses.ts";

interface TreeOptions {
  readonly separator: string;
  readonly depth: number;
  readonly limit: number;
  readonly rev?: number;
}

export function registerTree(program: QuorateCommand): void {
  program
    .subcommand("tree", "show the keys as a tree of folders, with key counts")
    .argument("[prefix]", "show only keys with this prefix", "")
    .option("--separator <text>", "separator between folder names", "/")
    .option("--depth <n>", "maximum depth", wholeNumber(1), 2)
    .option("--limit <n>", "maximum number of entries per folder", wholeNumber(1, 1_000), 100)
    .option("--rev <n>", "read at this revision", wholeNumber(0))
    .examples("$ quorate tree", "$ quorate tree jobs/ --depth 3")
    .run(async (globals, prefix: string, options: TreeOptions) => {
      const tree = await withClient(globals, (client, call) => read(client, call, prefix, options, options.depth));
      const { formatTree } = await import("../output/responses.ts");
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
