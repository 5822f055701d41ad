import type { Permission } from "../protocol/permission.ts";
import { ZERO } from "../protocol/range.ts";
import type { Keys } from "./keys.ts";
import type { RequestOptions } from "./kv.ts";

/** The permissions of all roles of a user. Each user may read its own. */
export async function permissionsOf(client: Keys, name: string, call: RequestOptions): Promise<readonly Permission[]> {
  const { roles } = (await client.request({ kind: "userGet", name }, call)).result;
  if (roles.includes("root")) return [{ type: "readwrite", key: ZERO, rangeEnd: ZERO }];
  const responses = await Promise.all(roles.map((role) => client.request({ kind: "roleGet", name: role }, call)));
  return responses.flatMap(({ result }) => result.permissions);
}
