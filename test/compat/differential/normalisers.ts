/**
 * The allowed differences, one named normaliser each: the behaviour of older etcd versions (rows of etcd-semantics 0.2;
 * quorate follows 3.6), the differences in docs/reference/etcd-compatibility.md, and values that depend on the member
 * or on timing. Each relaxes the comparison by exactly that much.
 *
 * CI compares with Debian's etcd-server, which is 3.4. So it needs the normalisers for releases before 3.6.
 *
 * The other rows of 0.2 do not apply here: they are about users, the lack of a leader, the size of a log before a
 * snapshot, the command line, `/health`, and a call that 3.4 does not have.
 */
import { isDeepStrictEqual } from "node:util";
import { ERRORS } from "../../../src/base/errors.ts";
import type { RequestOp, TxnRequest } from "../../../src/protocol/requests.ts";
import type { PlainEvent, PlainOpResult, Rejection, Step, StepResponse, Watcher, WatchMessage } from "./response.ts";

/** Row "Gateway error JSON": 3.4 repeats the message in a third field. The code and the message are the same. */
export const gatewayError: { readonly name: string; read(json: unknown): Rejection | undefined } = {
  name: "gateway error JSON",
  read(json) {
    if (typeof json !== "object" || json === null || !("code" in json) || !("message" in json)) return undefined;
    const { code, message, ...more } = json;
    if (typeof code !== "number" || typeof message !== "string") return undefined;
    const others = Object.entries(more).filter(
      ([name, value]) => name !== "details" && !(name === "error" && value === message),
    );
    if (others.length > 0) throw new Error(`fields of an error that are not compared: ${JSON.stringify(json)}`);
    return { kind: "refused", code, message };
  },
};

/**
 * The batching of revisions and the header revision depend on timing. A revision must not be split over two responses.
 */
export const batching: { readonly name: string; merge(messages: readonly WatchMessage[]): WatchMessage[] } = {
  name: "events of several revisions in one response",
  merge(messages) {
    const merged: WatchMessage[] = [];
    for (const message of messages) {
      const last = merged.at(-1);
      if (message.events.length === 0) {
        merged.push(message);
        continue;
      }
      const revisions = message.events.map(({ kv }) => kv.modRevision);
      if (Math.max(...revisions) > message.revision) throw new Error(`stamped too low: ${JSON.stringify(message)}`);
      if (last === undefined || last.events.length === 0) {
        merged.push({ ...message, revision: 0 });
        continue;
      }
      if (last.events.at(-1)!.kv.modRevision === revisions[0]) {
        throw new Error(`one revision in two responses: ${JSON.stringify(message)}`);
      }
      merged[merged.length - 1] = { ...last, events: [...last.events, ...message.events] };
    }
    return merged;
  },
};

/** Leases with the shortest TTL. No program attaches keys to them, so it does not matter when they expire. */
export const SHORT_LEASES: readonly bigint[] = [101n, 102n];
/** Each store counts from its own grant or renewal, so the remaining TTLs differ a little. */
const TTL_APART_MAX = 5;

export interface Normaliser {
  readonly name: string;
  /** Whether the normaliser applies to this etcd version (such as "3.4.23"). */
  appliesTo(version: string): boolean;
  /**
   * Returns etcd's response as a newer etcd or the other member would have sent it. That is quorate's response if
   * nothing else differs.
   */
  normalise(step: Step, etcd: StepResponse, quorate: StepResponse): StepResponse;
}

const always = (): boolean => true;

export const NORMALISERS: readonly Normaliser[] = [
  {
    name: "order of a transaction's checks",
    appliesTo: (version) => isBefore(version, 3, 6),
    /**
     * Before 3.6, etcd first checks the puts of the branches taken (key, then lease), and then the ranges. So the
     * responses can differ in two ways, and only if the transaction contains both invalid operations.
     */
    normalise(request, etcd, quorate) {
      if (request.kind !== "txn" || etcd.kind !== "refused" || quorate.kind !== "refused") return etcd;
      const ops = [...operations(request)];
      const putFirst =
        isPutRejection(etcd) && isRangeRejection(quorate) && ops.some(hasPutCheck) && ops.some(hasRevision);
      const keyFirst = is(etcd, "KEY_NOT_FOUND") && is(quorate, "LEASE_NOT_FOUND") && ops.some(hasBothPutChecks);
      return putFirst || keyFirst ? quorate : etcd;
    },
  },
  {
    name: "lease of keys only",
    appliesTo: (version) => !isBefore(version, 3, 7),
    /** Row "`keys_only` Range": quorate fills the lease in, as etcd did until 3.6. etcd does so only where it sorts by values. */
    normalise(request, etcd, quorate) {
      if (quorate.kind !== "granted" || (request.kind !== "range" && request.kind !== "txn")) return etcd;
      if (quorate.result.kind !== "range" && quorate.result.kind !== "txn") return etcd;
      const bare = { ...quorate, result: withoutLeases(request, quorate.result) };
      return isDeepStrictEqual(etcd, bare) ? quorate : etcd;
    },
  },
  {
    name: "watch from below zero",
    appliesTo: (version) => isBefore(version, 3, 5),
    /** Row "Watch `start_revision<0`". */
    normalise(step, etcd, quorate) {
      if (step.kind !== "watch" || step.request.kind !== "create" || (step.request.startRevision ?? 0) >= 0)
        return etcd;
      if (etcd.kind !== "told" || quorate.kind !== "told") return etcd;
      const [created, canceled] = etcd.messages;
      const isOld =
        etcd.messages.length === 2 &&
        isPlain(created!, { created: true, watchId: created!.watchId, revision: created!.revision }) &&
        isPlain(canceled!, { canceled: true, watchId: created!.watchId, compactRevision: canceled!.compactRevision }) &&
        canceled!.compactRevision !== 0;
      const [refused] = quorate.messages;
      if (!isOld || refused?.revision !== created!.revision) return etcd;
      const message = { ...created!, watchId: -1, canceled: true, cancelReason: ERRORS.COMPACTED.message };
      return { kind: "told", messages: [message] };
    },
  },
  {
    name: "progress out of step",
    appliesTo: (version) => isBefore(version, 3, 5),
    /** Row "Progress request with no watcher, or watcher in the future". */
    normalise(step, etcd, quorate) {
      if (step.kind !== "watch" || step.request.kind !== "progress" || step.inStep) return etcd;
      if (etcd.kind !== "told" || quorate.kind !== "told" || quorate.messages.length > 0) return etcd;
      const [message] = etcd.messages;
      if (etcd.messages.length !== 1 || message!.revision === 0) return etcd;
      return isPlain(message!, { watchId: -1, revision: message!.revision }) ? quorate : etcd;
    },
  },
  {
    name: "progress of a watch in the future",
    appliesTo: (version) => !isBefore(version, 3, 5),
    /** Row "progress that a client requests of a watch from a revision that is still to come". Over gRPC quorate is as silent as etcd. */
    normalise(step, etcd, quorate) {
      if (step.kind !== "watch" || step.request.kind !== "progress" || step.inStep) return etcd;
      if (etcd.kind !== "told" || quorate.kind !== "told" || etcd.messages.length > 0) return etcd;
      const [message] = quorate.messages;
      if (quorate.messages.length !== 1 || message!.revision === 0) return etcd;
      return isPlain(message!, { watchId: -1, revision: message!.revision }) ? quorate : etcd;
    },
  },
  {
    name: "change replaced within the compaction revision",
    appliesTo: always,
    /**
     * If a transaction changes a key twice and is compacted at exactly its revision, etcd drops the first change
     * asynchronously. A watcher that starts there may or may not receive it. A filter can hide the second change.
     */
    normalise(step, etcd, quorate) {
      return withDropped(step, etcd, quorate, ({ kv }, later, { filtered }) => {
        return filtered === true || later.some((event) => event.kv.key === kv.key);
      });
    },
  },
  {
    name: "tombstone at the compaction revision",
    appliesTo: (version) => isBefore(version, 3, 4, 34) || (version.startsWith("3.5.") && isBefore(version, 3, 5, 16)),
    /** The row of the same name: the tombstone is dropped in the same way. */
    normalise(step, etcd, quorate) {
      return withDropped(step, etcd, quorate, ({ type }) => type === "delete");
    },
  },
  {
    name: "what a lease has left",
    appliesTo: always,
    normalise(_step, etcd, quorate) {
      if (etcd.kind !== "granted" || etcd.result.kind !== "leaseTimeToLive") return etcd;
      if (quorate.kind !== "granted" || quorate.result.kind !== "leaseTimeToLive") return etcd;
      const [ours, theirs] = [quorate.result, etcd.result];
      const isAlive = ({ ttl, grantedTtl }: typeof ours): boolean => ttl >= 0 && ttl <= grantedTtl;
      if (!isAlive(ours) || !isAlive(theirs) || Math.abs(ours.ttl - theirs.ttl) > TTL_APART_MAX) return etcd;
      return { ...etcd, result: { ...theirs, ttl: ours.ttl } };
    },
  },
  {
    name: "order of a lease's keys",
    appliesTo: always,
    /** etcd's order is unspecified. */
    normalise(_step, etcd) {
      if (etcd.kind !== "granted" || etcd.result.kind !== "leaseTimeToLive") return etcd;
      return { ...etcd, result: { ...etcd.result, keys: [...etcd.result.keys].sort() } };
    },
  },
  {
    name: "order of leases",
    appliesTo: always,
    /** etcd orders by deadline on the leader. Elsewhere the order is unspecified. */
    normalise(_step, etcd) {
      if (etcd.kind !== "granted" || etcd.result.kind !== "leaseList") return etcd;
      const leases = [...etcd.result.leases].sort((a, b) => (BigInt(a) < BigInt(b) ? -1 : 1));
      return { ...etcd, result: { kind: "leaseList", leases } };
    },
  },
  {
    name: "an id that the server chose",
    appliesTo: always,
    normalise(request, etcd, quorate) {
      if (request.kind !== "leaseGrant" || (request.id ?? 0n) !== 0n) return etcd;
      if (etcd.kind !== "granted" || etcd.result.kind !== "leaseGrant") return etcd;
      if (quorate.kind !== "granted" || quorate.result.kind !== "leaseGrant") return etcd;
      const isChosen = [etcd, quorate].every(({ result }) => "id" in result && BigInt(result.id) > 0n);
      return isChosen ? { ...etcd, result: { ...etcd.result, id: quorate.result.id } } : etcd;
    },
  },
  {
    name: "a short lease that ended by itself",
    appliesTo: always,
    /** If the machine is paused for seconds, the lease may expire in one store before the program revokes it. */
    normalise(request, etcd, quorate) {
      if (request.kind !== "leaseRevoke" || !SHORT_LEASES.includes(request.id)) return etcd;
      const isGone = (response: StepResponse): boolean =>
        response.kind === "refused" && is(response, "LEASE_NOT_FOUND");
      return isGone(etcd) || isGone(quorate) ? quorate : etcd;
    },
  },
];

/** Whether the message has only these fields set. */
function isPlain(message: WatchMessage, said: Partial<WatchMessage>): boolean {
  const nothing = { revision: 0, watchId: 0, created: false, canceled: false, compactRevision: 0, fragment: false };
  const expected = { ...nothing, cancelReason: "", ...said };
  return (
    message.events.length === 0 &&
    (Object.keys(expected) as (keyof typeof expected)[]).every((name) => message[name] === expected[name])
  );
}

function withoutLeases<R extends PlainOpResult>(op: RequestOp, response: R): R {
  if (op.kind === "range" && response.kind === "range") {
    if (op.keysOnly !== true || op.sortTarget === "value") return response;
    return { ...response, kvs: response.kvs.map((kv) => ({ ...kv, lease: "0" })) };
  }
  if (op.kind === "txn" && response.kind === "txn") {
    const ops = response.succeeded ? op.success : op.failure;
    const results = response.results.map(({ revision, result }, i) => ({
      revision,
      result: withoutLeases(ops[i]!, result),
    }));
    return { ...response, results };
  }
  return response;
}

/**
 * etcd's response, plus the events at the compact revision that etcd may have dropped and quorate still sends. `later`
 * holds the following events of the same revision.
 */
function withDropped(
  step: Step,
  etcd: StepResponse,
  quorate: StepResponse,
  mayDrop: (event: PlainEvent, later: readonly PlainEvent[], watcher: Watcher) => boolean,
): StepResponse {
  if (step.kind !== "look" || etcd.kind !== "told" || quorate.kind !== "told") return etcd;
  const begin = new Set(step.watchers.filter(({ from, compacted }) => from === compacted).map(({ id }) => id));
  const messages = etcd.messages.map((theirs) => {
    const ours = quorate.messages.find(({ watchId }) => watchId === theirs.watchId);
    const watcher = step.watchers.find(({ id }) => id === theirs.watchId);
    if (!begin.has(theirs.watchId) || ours === undefined || watcher === undefined) return theirs;
    const there = ours.events.filter(({ kv }) => kv.modRevision === watcher.compacted);
    const rest = [...theirs.events];
    const events: PlainEvent[] = [];
    // Use quorate's order, so that any other difference remains.
    for (const event of ours.events) {
      if (isDeepStrictEqual(rest[0], event)) events.push(rest.shift()!);
      else if (there.includes(event) && mayDrop(event, there.slice(there.indexOf(event) + 1), watcher))
        events.push(event);
    }
    return { ...theirs, events: [...events, ...rest] };
  });
  return { kind: "told", messages };
}

function isBefore(version: string, ...other: readonly number[]): boolean {
  const parts = version.split(".").map(Number);
  const i = other.findIndex((part, at) => (parts[at] ?? 0) !== part);
  return i >= 0 && (parts[i] ?? 0) < other[i]!;
}

function is({ message }: Rejection, code: keyof typeof ERRORS): boolean {
  return message === ERRORS[code].message;
}

const isPutRejection = (refusal: Rejection): boolean => is(refusal, "KEY_NOT_FOUND") || is(refusal, "LEASE_NOT_FOUND");
const isRangeRejection = (refusal: Rejection): boolean => is(refusal, "COMPACTED") || is(refusal, "FUTURE_REVISION");

const hasLease = (op: RequestOp): boolean => op.kind === "put" && (op.lease ?? 0n) !== 0n;
const needsKey = (op: RequestOp): boolean => op.kind === "put" && (op.ignoreValue === true || op.ignoreLease === true);
const hasPutCheck = (op: RequestOp): boolean => hasLease(op) || needsKey(op);
const hasBothPutChecks = (op: RequestOp): boolean => hasLease(op) && needsKey(op);
const hasRevision = (op: RequestOp): boolean => op.kind === "range" && (op.revision ?? 0) !== 0;

/** Yields the operations of both branches and of nested transactions. */
function* operations(txn: TxnRequest): Generator<RequestOp> {
  for (const op of [...txn.success, ...txn.failure]) {
    yield op;
    if (op.kind === "txn") yield* operations(op);
  }
}
