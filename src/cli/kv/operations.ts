/**
 * Turns the arguments of `get`, `put` and `del` into requests, both for commands and for lines of a transaction. The
 * rules and error messages match etcdctl's.
 */

import { type LeaseId, leaseId } from "../../base/ids.ts";
import { deleteRequest, putRequest, type RangeSelection, rangeRequest } from "../../client/kv.ts";
import { isOneKey } from "../../protocol/range.ts";
import type { DeleteRangeRequest, PutRequest, RangeRequest, SortOrder, SortTarget } from "../../protocol/requests.ts";
import type { RangeResult, Response } from "../../protocol/responses.ts";
import { pagesOf } from "../../transport/pagination.ts";
import { fail } from "../exit.ts";
import type { DelFlags, GetFlags, PutFlags } from "./flags.ts";

type Text = string | Uint8Array;

/** Reads a lease id in hexadecimal, as etcdctl writes it. */
export function parseLease(text: string): LeaseId {
  if (!/^(0x)?[0-9A-Fa-f]{1,16}$/.test(text)) {
    fail("badArguments", `bad lease ID (${text}), expecting ID in hexadecimal`);
  }
  return leaseId(BigInt.asIntN(64, BigInt(text.startsWith("0x") ? text : `0x${text}`)));
}

/** The selected key range, as client options. */
export function rangeSelection(
  command: string,
  rangeEnd: Text | undefined,
  { prefix = false, fromKey = false }: RangeSelection,
): RangeSelection {
  if (prefix && fromKey) fail("badArguments", "`--prefix` and `--from-key` cannot be set at the same time, choose one");
  if (rangeEnd !== undefined && (prefix || fromKey)) {
    fail(
      "badArguments",
      `too many arguments, only accept one argument when \`--prefix\` or \`--from-key\` is set (${command})`,
    );
  }
  return { prefix, fromKey, rangeEnd };
}

const ORDERS: Record<string, SortOrder> = { "": "none", ASCEND: "ascend", DESCEND: "descend" };
const TARGETS: Record<string, SortTarget> = {
  "": "key",
  CREATE: "create",
  KEY: "key",
  MODIFY: "mod",
  VALUE: "value",
  VERSION: "version",
};

/** A case-insensitive lookup of a flag's value. */
function lookUp<T>(table: Record<string, T>, text: string, what: string): T {
  return table[text.toUpperCase()] ?? fail("badFeature", `bad ${what} ${text}`);
}

export function getRequest(key: Text, rangeEnd: Text | undefined, flags: GetFlags): RangeRequest {
  const { consistency, limit, keysOnly, countOnly } = flags;
  const range = rangeSelection("get", rangeEnd, flags);
  if (consistency !== "l" && consistency !== "s") fail("badFeature", `unknown consistency flag "${consistency}"`);
  const sortTarget = lookUp(TARGETS, flags.sortBy, "sort target");
  const sortOrder = lookUp(ORDERS, flags.order, "sort order");
  const request = rangeRequest(key, {
    ...range,
    limit,
    revision: flags.rev,
    serializable: consistency === "s",
    keysOnly,
    countOnly,
    minModRevision: flags.minModRev,
    maxModRevision: flags.maxModRev,
    minCreateRevision: flags.minCreateRev,
    maxCreateRevision: flags.maxCreateRev,
  });
  // Keys come in ascending order anyway. etcdctl does not request this order either.
  return { ...request, sortOrder: sortTarget === "key" && sortOrder === "ascend" ? "none" : sortOrder, sortTarget };
}

/** Yields the response: paginated if `paginate` is true and the keys come in key order, otherwise in one piece. */
export async function* readRange(
  request: RangeRequest,
  paginate: boolean,
  send: (request: RangeRequest) => Promise<Response<RangeResult>>,
): AsyncGenerator<Response<RangeResult>, void, undefined> {
  const isSorted = request.sortOrder !== "none" || request.sortTarget !== "key";
  if (paginate && !isSorted && !isOneKey(request)) yield* pagesOf(request, send);
  else yield await send(request);
}

export function putOf(key: Text, value: Text | undefined, flags: PutFlags): PutRequest {
  const { prevKv, ignoreValue, ignoreLease } = flags;
  const lease = flags.lease === undefined ? undefined : parseLease(flags.lease);
  return putRequest(key, value ?? "", { lease, prevKv, ignoreValue, ignoreLease });
}

export function delRequest(key: Text, rangeEnd: Text | undefined, flags: DelFlags): DeleteRangeRequest {
  // A shell passes an empty value for a variable that is not set.
  if (key.length === 0 && flags.prefix === true)
    fail("badArguments", 'the prefix is empty, so this would delete all keys. To do that, use `del "" --from-key`');
  return deleteRequest(key, { ...rangeSelection("del", rangeEnd, flags), prevKv: flags.prevKv });
}
