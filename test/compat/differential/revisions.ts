/**
 * Programs use relative revisions: they begin at 1, as on a new store. On a reused store, revisions are shifted in
 * requests and shifted back in reports. So a shrunk program can be tried by hand on a new store.
 */
import type { Compare, RequestOp } from "../../../src/protocol/requests.ts";
import type { WatchRequest } from "../../../src/protocol/watch.ts";
import type { CallRequest, PlainKv, PlainOpResult, PlainResult, Step, StepResponse, WatchMessage } from "./response.ts";

/** Stands for the current revision when the request is sent. `NOW - 1` is the one before. */
export const NOW = 1_000_000;
const NEAR = 1_000;

/** Converts a program's revision to the store's. Special values (0, negative, far in the future) are unchanged. */
export function absolute(revision: number, base: number, current: number): number {
  if (Math.abs(revision - NOW) <= NEAR) return Math.max(base, current + revision - NOW);
  return revision >= 1 && revision < NOW ? revision + base - 1 : revision;
}

export function relative(revision: number, base: number): number {
  return revision >= base ? revision - base + 1 : revision;
}

export function mapStep(step: Step, map: (revision: number) => number): Step {
  switch (step.kind) {
    case "watch":
      return { ...step, request: mapWatch(step.request, map) };
    case "look": {
      const watchers = step.watchers.map(({ id, from, compacted }) => ({
        id,
        from: map(from),
        compacted: map(compacted),
      }));
      return { ...step, watchers };
    }
    default:
      return mapRequest(step, map);
  }
}

export function mapRequest(request: CallRequest, map: (revision: number) => number): CallRequest {
  switch (request.kind) {
    case "compact":
      return { ...request, revision: map(request.revision) };
    case "leaseGrant":
    case "leaseRevoke":
    case "leaseKeepAlive":
    case "leaseTimeToLive":
    case "leaseList":
      return request;
    default:
      return mapOp(request, map);
  }
}

export function mapWatch(request: WatchRequest, map: (revision: number) => number): WatchRequest {
  if (request.kind !== "create" || request.startRevision === undefined) return request;
  return { ...request, startRevision: map(request.startRevision) };
}

function mapOp(op: RequestOp, map: (revision: number) => number): RequestOp {
  switch (op.kind) {
    case "range": {
      const mapped = (revision: number | undefined): number | undefined => revision && map(revision);
      return {
        ...op,
        revision: mapped(op.revision),
        minModRevision: mapped(op.minModRevision),
        maxModRevision: mapped(op.maxModRevision),
        minCreateRevision: mapped(op.minCreateRevision),
        maxCreateRevision: mapped(op.maxCreateRevision),
      };
    }
    case "txn":
      return {
        ...op,
        compare: op.compare.map((compare) => mapCompare(compare, map)),
        success: op.success.map((each) => mapOp(each, map)),
        failure: op.failure.map((each) => mapOp(each, map)),
      };
    default:
      return op;
  }
}

function mapCompare(compare: Compare, map: (revision: number) => number): Compare {
  switch (compare.target) {
    case "create":
      return { ...compare, createRevision: map(compare.createRevision) };
    case "mod":
      return { ...compare, modRevision: map(compare.modRevision) };
    default:
      return compare;
  }
}

export function mapAnswer(answer: StepResponse, map: (revision: number) => number): StepResponse {
  switch (answer.kind) {
    case "refused":
      return answer;
    case "granted":
      return { ...answer, revision: map(answer.revision), result: mapResult(answer.result, map) };
    case "told":
      return { ...answer, messages: answer.messages.map((message) => mapMessage(message, map)) };
  }
}

function mapMessage(message: WatchMessage, map: (revision: number) => number): WatchMessage {
  return {
    ...message,
    revision: map(message.revision),
    compactRevision: map(message.compactRevision),
    events: message.events.map(({ type, kv, prevKv }) => ({
      type,
      kv: mapKv(kv, map),
      prevKv: prevKv && mapKv(prevKv, map),
    })),
  };
}

function mapResult(result: PlainResult, map: (revision: number) => number): PlainResult {
  switch (result.kind) {
    case "range":
    case "put":
    case "deleteRange":
    case "txn":
      return mapOpResult(result, map);
    default:
      return result;
  }
}

function mapOpResult(result: PlainOpResult, map: (revision: number) => number): PlainOpResult {
  switch (result.kind) {
    case "range":
      return { ...result, kvs: result.kvs.map((kv) => mapKv(kv, map)) };
    case "put":
      return { ...result, prevKv: result.prevKv && mapKv(result.prevKv, map) };
    case "deleteRange":
      return { ...result, prevKvs: result.prevKvs.map((kv) => mapKv(kv, map)) };
    case "txn": {
      const results = result.results.map((each) => ({
        revision: map(each.revision),
        result: mapOpResult(each.result, map),
      }));
      return { ...result, results };
    }
  }
}

function mapKv(kv: PlainKv, map: (revision: number) => number): PlainKv {
  return { ...kv, createRevision: map(kv.createRevision), modRevision: map(kv.modRevision) };
}
