/** Checks that are weaker than linearizability, and much simpler. */

import { OK, type Verdict, violation } from "../../../../src/testing/checkers/verdict.ts";
import { describeOperation, type Operation } from "../../../../src/testing/history.ts";
import { parseList } from "./transactions.ts";

/** Clients add elements by compare-and-set. The sets must have each acknowledged element, and no rejected one. */
export function checkSet(operations: readonly Operation[], final: ReadonlyMap<string, string>): Verdict {
  for (const operation of operations) {
    const { request } = operation;
    const put = request.kind === "txn" ? request.success.find(({ kind }) => kind === "put") : undefined;
    if (put?.kind !== "put" || !put.key.startsWith("set/")) continue;
    const element = parseList(put.value).at(-1);
    if (element === undefined) continue;
    const there = parseList(final.get(put.key)).includes(element);
    const added = operation.result?.kind === "txn" && operation.result.succeeded;
    const refused = operation.outcome === "fail" || (operation.outcome === "ok" && !added);
    if (added && !there)
      return violation(`${element} was added to ${put.key} and is gone`, [describeOperation(operation)]);
    if (refused && there) {
      return violation(`${element} was rejected, but is in ${put.key}`, [describeOperation(operation)]);
    }
  }
  return OK;
}

/** Clients may use revisions as ids. So each write must get a revision of its own, and a later write a higher one. */
export function checkUniqueIds(operations: readonly Operation[]): Verdict {
  const given = operations.filter(({ outcome, request }) => outcome === "ok" && request.kind === "put");
  const byEnd = [...given].sort((a, b) => a.returned - b.returned);
  const byCall = [...given].sort((a, b) => a.invoked - b.invoked);
  const owner = new Map<number, Operation>();
  let newest: Operation | undefined;
  let passed = 0;
  for (const operation of byCall) {
    const id = operation.result!.revision;
    const other = owner.get(id);
    if (other !== undefined) {
      return violation(`two writes were given the id ${id}`, [other, operation].map(describeOperation));
    }
    owner.set(id, operation);
    for (; passed < byEnd.length && byEnd[passed]!.returned < operation.invoked; passed++) {
      const earlier = byEnd[passed]!;
      if (newest === undefined || earlier.result!.revision > newest.result!.revision) newest = earlier;
    }
    if (newest !== undefined && newest.result!.revision > id) {
      return violation(
        `the id ${id} was given after ${newest.result!.revision}`,
        [newest, operation].map(describeOperation),
      );
    }
  }
  return OK;
}

/** Clients move money between accounts. Each read of all accounts must show the same total, and no debt. */
export function checkBank(operations: readonly Operation[], total: number, accounts: number): Verdict {
  for (const operation of operations) {
    const { request, result } = operation;
    if (result?.kind !== "get" || request.kind !== "get" || request.key !== "bank/" || request.end === undefined)
      continue;
    if (result.kvs.length === 0) continue; // Not opened yet.
    const money = result.kvs.map(({ value }) => Number(value));
    const sum = money.reduce((a, b) => a + b, 0);
    if (money.length !== accounts || sum !== total || money.some((amount) => amount < 0)) {
      return violation(`${money.length} accounts hold ${money.join(" + ")} = ${sum}, not ${total} on ${accounts}`, [
        describeOperation(operation),
      ]);
    }
  }
  return OK;
}
