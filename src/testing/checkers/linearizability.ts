/**
 * The linearizability checker. It searches for an order of the operations that explains every response, with each
 * operation between its invocation and its response. The search follows Wing and Gong, with Lowe's cache of visited
 * states.
 *
 * The revisions in the responses leave little to search. A write acknowledged with revision r is the write at r. A read
 * that returned revision r comes between the writes at r and r+1. So the search only has to fill the gaps. A gap is a
 * revision that no acknowledged write has, so it must belong to a write with an unknown outcome.
 *
 *   revision   2      3        4          5
 *              put a  put b    (gap)      put a      <- one of the unknown writes, or a violation
 *
 * If no write fits a gap, the search jumps back to the last choice that matters for the conflict (conflict-directed
 * backjumping, Prosser 1993).
 */
import { encodeUtf8, viewOf } from "../../base/bytes.ts";
import { createSha256 } from "../../platform/sha256.ts";
import {
  describeOperation,
  type HistoryKeyValue,
  type HistoryOp,
  type HistoryOpResult,
  type HistoryRequest,
  type Operation,
} from "../history.ts";
import { agrees, INITIAL, type ModelResult, type ModelState, sameKeyValue, stateText, step } from "./model.ts";
import { type Kind, type Known, OrderFacts, push } from "./order-facts.ts";
import { OK, type Verdict, violation } from "./verdict.ts";

/**
 * Options of `checkLinearizability()`.
 * @beta
 */
export interface LinearizabilityOptions {
  /** A search gives up after this many states. If two searches in opposite orders do, the verdict is "unknown". Default 500,000. */
  readonly maxStates?: number;
  /** Also checks serializable reads: each must show the state at its revision, however stale. */
  readonly withSerializable?: boolean;
  /** The revision of the empty store before the history. Default 1. A recovered cluster begins much higher. */
  readonly firstRevision?: number;
}

/** Why an order fails: the gaps where another write might help, and the kinds of writes that were exhausted. */
interface Conflict {
  readonly gaps: ReadonlySet<number>;
  readonly kinds: ReadonlySet<Kind>;
}

interface Choice {
  readonly gap: number;
  readonly state: ModelState;
  readonly cacheKey: string;
  readonly kinds: readonly Kind[];
  /** How many of `kinds` were tried. */
  tried: number;
  picked: Kind | undefined;
  readonly gaps: Set<number>;
  readonly exhausted: Set<Kind>;
}

/**
 * The cache of failed orders is cleared when it holds this many gaps and kinds, about 50 MB. Clearing it only slows the
 * search down.
 */
const CACHE_WEIGHT_MAX = 2_000_000;
const GAPS_MAX = 1_000_000;

/**
 * Checks that a history is linearizable: searches for an order of the operations that explains every response. Each
 * operation must take effect between its invocation and its response. The order may omit writes with an unknown
 * outcome. Returns "unknown" if the search takes too many steps.
 *
 * @beta
 */
export function checkLinearizability(operations: readonly Operation[], options: LinearizabilityOptions = {}): Verdict {
  // A write without a response most likely took effect soon after its invocation, or never. So try the latest
  // invocations first. But after a stall, the waiting writes take effect in the order of their invocations.
  const verdict = search(operations, options, (a, b) => b.invoked - a.invoked);
  return verdict.verdict === "unknown" ? search(operations, options, (a, b) => a.invoked - b.invoked) : verdict;
}

/** `order` says which write with an unknown outcome is tried first in a gap. */
function search(
  operations: readonly Operation[],
  options: LinearizabilityOptions,
  order: (a: Operation, b: Operation) => number,
): Verdict {
  const maxStates = options.maxStates ?? 500_000;
  const writes = new Map<number, Known>();
  const reads = new Map<number, Known[]>();
  const first = options.firstRevision ?? INITIAL.revision;
  let last = first;

  for (const operation of operations) {
    if (operation.outcome !== "ok") continue;
    const known = operation as Known;
    if (isSerializable(known) && options.withSerializable !== true) continue;
    const at = known.result.revision;
    if (!(at >= first)) return violation(`a response before the first revision: ${describeOperation(known)}`);
    last = Math.max(last, at);
    if (changed(known)) {
      if (at === first) return violation(`a write at the first revision: ${describeOperation(known)}`);
      const rival = writes.get(at);
      if (rival !== undefined) {
        return violation(`two writes at revision ${at}: ${describeOperation(rival)}; ${describeOperation(known)}`);
      }
      writes.set(at, known);
    } else push(reads, at, known);
  }

  // The search lists all gaps, which would exhaust the memory.
  if (last - first > operations.length + GAPS_MAX)
    return violation(`revision ${last} is far above all writes: set firstRevision`);

  const untimely = checkRealTimeOrder(writes, reads);
  if (untimely !== undefined) return violation(untimely);

  const facts = new OrderFacts(operations, writes, reads, options.withSerializable === true, first, last);
  const failedOrders = new ConflictCache();
  const choices: Choice[] = [];
  let state: ModelState = { ...INITIAL, revision: first };
  let used = EMPTY_FINGERPRINT;
  let visited = 0;
  let furthest = -1;
  let reason = "";
  const blame = (revision: number, text: () => string): void => {
    if (revision <= furthest) return;
    furthest = revision;
    reason = `${text()}; revision ${revision}, state: ${stateText(state) || "empty"}`;
  };
  const operationFingerprints = new Map<Operation, Fingerprint>();
  const fingerprintOfOperation = (operation: Operation): Fingerprint => {
    let fingerprint = operationFingerprints.get(operation);
    if (fingerprint === undefined)
      operationFingerprints.set(operation, (fingerprint = fingerprintOf(`${operation.op}`)));
    return fingerprint;
  };
  /** Collects the gaps that decide the state of these keys. */
  const deciding = (
    keys: Iterable<string>,
    at: number,
    readsBefore: number,
    into: Set<number> = new Set(),
  ): Set<number> => {
    for (const key of keys) for (const gap of facts.gapsDeciding(key, at, readsBefore)) into.add(gap);
    return into;
  };
  const because = (keys: Iterable<string>, at: number, readsBefore: number = at + 1): Conflict => ({
    gaps: deciding(keys, at, readsBefore),
    kinds: new Set(),
  });

  /** Returns a key of this write that a read shows with a different value, if there is one. */
  const mismatchedKey = (before: ModelState, after: ModelState, request: HistoryRequest): string | undefined => {
    const at = after.revision;
    for (const kv of facts.seenAt(at)) if (!sameKeyValue(after.keys.get(kv.key), kv)) return kv.key;
    for (const key of facts.written(request)) {
      const now = after.keys.get(key);
      if (now === before.keys.get(key)) continue;
      if (facts.isUntouched(key, at) || !facts.canBecome(key, now, at)) return key;
    }
    return undefined;
  };

  /**
   * Extends the order by one revision. At a gap, adds a choice instead. Returns "ok" after the last revision, or a
   * conflict if the order fails.
   */
  const advance = (): Conflict | "ok" | undefined => {
    for (const read of reads.get(state.revision) ?? []) {
      const { result } = step(state, read.request);
      if (agrees(read.result, result)) continue;
      blame(state.revision, () => `a response that no linearization explains: ${describeOperation(read)}`);
      return because(differing(facts, read, result), state.revision, state.revision);
    }
    if (state.revision >= last) return "ok";
    const next = state.revision + 1;
    const write = writes.get(next);
    if (write !== undefined) {
      const { state: after, result } = step(state, write.request);
      const fits = after.revision === next && agrees(write.result, result);
      const wrong = fits ? mismatchedKey(state, after, write.request) : undefined;
      if (fits && wrong === undefined) {
        state = after;
        return undefined;
      }
      blame(next, () =>
        fits
          ? `a write after which ${wrong} is not as it was read: ${describeOperation(write)}`
          : `a write's response that no linearization explains: ${describeOperation(write)}`,
      );
      if (!fits) return because(differing(facts, write, result), state.revision);
      return because([wrong!, ...comparedKeys(write.request)], state.revision);
    }
    const cacheKey = cacheKeyOf(state, used);
    const known = failedOrders.get(cacheKey);
    if (known !== undefined) return known;
    const latest = facts.deadline(next);
    const exhausted = new Set<Kind>();
    const kinds: Kind[] = [];
    for (const kind of facts.kindsAt(next)) {
      // The kinds are sorted by their first invocation, so all later kinds were also invoked too late.
      if (kind.operations[0]!.invoked > latest) break;
      if ((kind.operations[kind.used]?.invoked ?? Infinity) > latest) exhausted.add(kind);
      else kinds.push(kind);
    }
    kinds.sort((a, b) => order(a.operations[a.used]!, b.operations[b.used]!));
    choices.push({ gap: next, state, cacheKey, kinds, tried: 0, picked: undefined, gaps: new Set(), exhausted });
    return undefined;
  };

  /** Fills the gap with the next write that fits. Returns false if no such write is left. */
  const pick = (choice: Choice): boolean => {
    const { gap, state: before, kinds, gaps } = choice;
    while (choice.tried < kinds.length) {
      const kind = kinds[choice.tried++]!;
      const operation = kind.operations[kind.used]!;
      const { request } = operation;
      const after = step(before, request).state;
      if (after.revision !== gap) {
        deciding([...facts.written(request), ...comparedKeys(request)], gap - 1, gap, gaps);
        continue;
      }
      const wrong = mismatchedKey(before, after, request);
      if (wrong !== undefined) {
        deciding([wrong, ...comparedKeys(request)], gap - 1, gap, gaps);
        continue;
      }
      kind.used += 1;
      used = combine(used, fingerprintOfOperation(operation));
      choice.picked = kind;
      state = after;
      return true;
    }
    if (gap > furthest) {
      state = before;
      blame(gap, () => {
        const wanted = facts.seenAt(gap).map((kv) => `${kv.key}=${kv.value}`);
        return `revision ${gap}${wanted.length === 0 ? "" : ` (seen: ${wanted.join(", ")})`} was not written by any operation`;
      });
    }
    return false;
  };

  for (;;) {
    if (++visited > maxStates) {
      return {
        verdict: "unknown",
        message: `undecided after ${maxStates} states at revision ${furthest}: raise maxStates, or make fewer calls time out`,
      };
    }
    const depth = choices.length;
    let conflict = advance();
    if (conflict === "ok") return OK;
    if (conflict === undefined && choices.length === depth) continue;
    for (;;) {
      const choice = choices.at(-1);
      if (choice === undefined) return violation(reason);
      const { picked, gaps, exhausted, gap } = choice;
      if (picked !== undefined) {
        picked.used -= 1;
        used = combine(used, fingerprintOfOperation(picked.operations[picked.used]!));
        choice.picked = undefined;
        const { gaps: its, kinds } = conflict!;
        if (!its.has(gap) && !kinds.has(picked)) {
          choices.pop();
          continue;
        }
        for (const each of its) if (each !== gap) gaps.add(each);
        for (const each of kinds) exhausted.add(each);
      }
      if (pick(choice)) break;
      conflict = { gaps, kinds: exhausted };
      failedOrders.add(choice.cacheKey, conflict);
      choices.pop();
    }
  }
}

/** Caches the orders that have failed, by a hash of their state and of the writes that they used. */
class ConflictCache {
  readonly #conflicts = new Map<string, Conflict>();
  #weight = 0;

  get(cacheKey: string): Conflict | undefined {
    return this.#conflicts.get(cacheKey);
  }

  add(cacheKey: string, conflict: Conflict): void {
    this.#weight += 8 + conflict.gaps.size + conflict.kinds.size;
    if (this.#weight > CACHE_WEIGHT_MAX) {
      this.#conflicts.clear();
      this.#weight = 0;
    }
    this.#conflicts.set(cacheKey, conflict);
  }
}

type Fingerprint = readonly [number, number, number, number];

const EMPTY_FINGERPRINT: Fingerprint = [0, 0, 0, 0];

/** Hashes a string. `combine` combines several hashes into one, independent of their order. */
function fingerprintOf(text: string): Fingerprint {
  const hash = createSha256();
  hash.update(encodeUtf8(text));
  const view = viewOf(hash.digest());
  return [view.getInt32(0), view.getInt32(4), view.getInt32(8), view.getInt32(12)];
}

function combine(a: Fingerprint, b: Fingerprint): Fingerprint {
  return [a[0] ^ b[0], a[1] ^ b[1], a[2] ^ b[2], a[3] ^ b[3]];
}

const fingerprints = new WeakMap<HistoryKeyValue, Fingerprint>();

function fingerprintOfKeyValue(kv: HistoryKeyValue): Fingerprint {
  let fingerprint = fingerprints.get(kv);
  if (fingerprint === undefined) {
    fingerprint = fingerprintOf(JSON.stringify([kv.key, kv.value, kv.create, kv.mod, kv.version]));
    fingerprints.set(kv, fingerprint);
  }
  return fingerprint;
}

function cacheKeyOf(state: ModelState, used: Fingerprint): string {
  let fingerprint = used;
  for (const kv of state.keys.values()) fingerprint = combine(fingerprint, fingerprintOfKeyValue(kv));
  return `${state.revision} ${fingerprint.join(" ")}`;
}

/** The keys that explain why the model's response differs from the real one. */
function differing(facts: OrderFacts, { request, result }: Known, model: ModelResult): readonly string[] {
  if (request.kind !== "txn") return differingKeys(facts, request, result as HistoryOpResult, model as HistoryOpResult);
  if (result.kind !== "txn" || model.kind !== "txn" || result.succeeded !== model.succeeded)
    return comparedKeys(request);
  const ops = result.succeeded ? request.success : request.failure;
  for (const [i, op] of ops.entries()) {
    const keys = differingKeys(facts, op, result.results[i]!, model.results[i]!);
    if (keys.length > 0) return keys;
  }
  return [...comparedKeys(request), ...facts.written(request)];
}

function differingKeys(
  facts: OrderFacts,
  op: HistoryOp,
  actual: HistoryOpResult,
  model: HistoryOpResult,
): readonly string[] {
  if (actual.kind === "delete" && model.kind === "delete" && op.kind === "delete") {
    return actual.deleted === model.deleted ? [] : facts.matching(op);
  }
  if (actual.kind !== "get" || model.kind !== "get") return [];
  const others = new Map(model.kvs.map((kv) => [kv.key, kv]));
  for (const kv of actual.kvs) {
    if (!sameKeyValue(others.get(kv.key), kv)) return [kv.key];
    others.delete(kv.key);
  }
  return [...others.keys()].slice(0, 1);
}

function comparedKeys(request: HistoryRequest): readonly string[] {
  return request.kind === "txn" ? request.compare.map(({ key }) => key) : [];
}

export function isSerializable(operation: Operation): boolean {
  return operation.request.kind === "get" && operation.request.serializable === true;
}

/** Whether an acknowledged operation wrote anything. */
function changed(operation: Known): boolean {
  const { request, result } = operation;
  if (result.kind === "put") return true;
  if (result.kind === "delete") return result.deleted > 0;
  if (result.kind === "get" || request.kind !== "txn") return false;
  const branch = result.succeeded ? request.success : request.failure;
  return branch.some((op, i) => {
    const actual = result.results[i];
    return op.kind === "put" || (actual?.kind === "delete" && actual.deleted > 0);
  });
}

/**
 * Checks the real-time order: an operation that completed before another was invoked must come first. Returns the first
 * violation.
 */
function checkRealTimeOrder(
  writes: ReadonlyMap<number, Known>,
  reads: ReadonlyMap<number, readonly Known[]>,
): string | undefined {
  const revisions = [...new Set([...writes.keys(), ...reads.keys()])].sort((a, b) => a - b);
  let latest: Known | undefined; // The operation with the latest invocation so far.
  const check = (operation: Known): string | undefined =>
    latest !== undefined && operation.returned < latest.invoked
      ? `real-time order violated: ${describeOperation(latest)} was invoked after the response to ${describeOperation(operation)}`
      : undefined;
  const pass = (operation: Known): void => {
    if (latest === undefined || operation.invoked > latest.invoked) latest = operation;
  };
  for (const at of revisions) {
    const write = writes.get(at);
    if (write !== undefined) {
      const wrong = check(write);
      if (wrong !== undefined) return wrong;
      pass(write);
    }
    const group = (reads.get(at) ?? []).filter((read) => !isSerializable(read));
    for (const read of group) {
      const wrong = check(read);
      if (wrong !== undefined) return wrong;
    }
    for (const read of group) pass(read);
  }
  return undefined;
}
