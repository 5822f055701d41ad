/** Users with roles, made as an administrator makes them. */
import { encodeUtf8 } from "../../src/base/bytes.ts";
import type { Client, Node, NodeOptions } from "../../src/index.ts";
import { prefixEnd } from "../../src/protocol/range.ts";
import { openNode } from "./node.ts";

export const PASSWORD = "secret";
/** To start a worker and run bcrypt can outlast a request's default timeout on a busy machine. This one only ends a hang. */
const HASHING = { timeoutMs: 100_000 };

/** Lets a user, and everybody with the role of its name, read and write the keys with this prefix. */
export async function grant(root: Pick<Client, "request">, name: string, prefix: string): Promise<void> {
  const key = encodeUtf8(prefix);
  const permission = { type: "readwrite", key, rangeEnd: prefixEnd(key) } as const;
  await root.request({ kind: "roleGrantPermission", name, permission });
}

/** Adds `root` and these users, each with the prefix that it may use, and enables authentication. */
export async function enableUsers(
  root: Pick<Client, "request">,
  prefixes: Readonly<Record<string, string>> = {},
): Promise<void> {
  for (const name of ["root", ...Object.keys(prefixes)]) {
    await root.request({ kind: "userAdd", name, password: PASSWORD }, HASHING);
    await root.request({ kind: "roleAdd", name });
    await root.request({ kind: "userGrantRole", name, role: name });
    if (name !== "root") await grant(root, name, prefixes[name]!);
  }
  await root.request({ kind: "authEnable" });
}

/** A member with authentication, whose user `ann` may use the keys below `shop/`. It closes when the test ends. */
export async function memberWithAnn(
  options: NodeOptions = {},
): Promise<{ readonly root: Client; readonly ann: Client; readonly node: Node }> {
  const node = await openNode(options);
  const root = node.client();
  await enableUsers(root, { ann: "shop/" });
  return { node, root, ann: node.client({ user: "ann" }) };
}
