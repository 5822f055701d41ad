/**
 * The operation history: the clients' requests and responses, as JSON Lines (docs/reference/history-format.md):
 *
 *   {"type":"invoke","time":12.5,"process":1,"op":7,"request":{"kind":"put","key":"a","value":"7"}}
 *   {"type":"ok","time":14,"process":1,"op":7,"result":{"kind":"put","member":"8e9e","revision":5}}
 *   {"type":"fail","time":14,"process":1,"op":7,"error":"NO_LEADER"}     it did not happen
 *   {"type":"info","time":99,"process":1,"op":7,"error":"TIMEOUT"}       it may have happened, or may still happen
 *   {"type":"note","time":99,"note":"crash","member":"8e9e","detail":""} any other event
 *
 * `time` is in milliseconds. `process` is the number of a client, which has at most one operation in flight. `revision`
 * is from the response header.
 */

/**
 * A condition of a transaction.
 * @beta
 */
export type HistoryCompare =
  | { readonly key: string; readonly target: "mod" | "create" | "version"; readonly is: number }
  | { readonly key: string; readonly target: "value"; readonly is: string };

/**
 * A read, a write or a deletion.
 * @beta
 */
export type HistoryOp =
  | { readonly kind: "get"; readonly key: string; readonly end?: string; readonly serializable?: boolean }
  | { readonly kind: "put"; readonly key: string; readonly value: string }
  | { readonly kind: "delete"; readonly key: string; readonly end?: string };

/**
 * A transaction. It compares only for equality, which is enough for compare-and-swap.
 * @beta
 */
export interface HistoryTxn {
  readonly kind: "txn";
  readonly compare: readonly HistoryCompare[];
  readonly success: readonly HistoryOp[];
  readonly failure: readonly HistoryOp[];
}

/**
 * The request of a client.
 * @beta
 */
export type HistoryRequest = HistoryOp | HistoryTxn;

/**
 * A key-value, as a client read it.
 * @beta
 */
export interface HistoryKeyValue {
  readonly key: string;
  readonly value: string;
  readonly create: number;
  readonly mod: number;
  readonly version: number;
}

/**
 * The result of a `HistoryOp`.
 * @beta
 */
export type HistoryOpResult =
  | { readonly kind: "get"; readonly kvs: readonly HistoryKeyValue[] }
  | { readonly kind: "put" }
  | { readonly kind: "delete"; readonly deleted: number };

/**
 * The response to a client.
 * @beta
 */
export type HistoryResult = { readonly member: string; readonly revision: number } & (
  | HistoryOpResult
  | { readonly kind: "txn"; readonly succeeded: boolean; readonly results: readonly HistoryOpResult[] }
);

/**
 * One line of a history.
 * @beta
 */
export type HistoryRecord =
  | {
      readonly type: "invoke";
      readonly time: number;
      readonly process: number;
      readonly op: number;
      readonly request: HistoryRequest;
    }
  | {
      readonly type: "ok";
      readonly time: number;
      readonly process: number;
      readonly op: number;
      readonly result: HistoryResult;
    }
  | {
      readonly type: "fail" | "info";
      readonly time: number;
      readonly process: number;
      readonly op: number;
      readonly error: string;
    }
  | {
      readonly type: "note";
      readonly time: number;
      readonly note: string;
      readonly member: string;
      readonly detail: string;
    }
  /** A fault has two records with the same `id`: its start and its end. */
  | ({ readonly type: "fault"; readonly time: number } & FaultEvent);

/**
 * The start or the end of a fault.
 * @beta
 */
export interface FaultEvent {
  readonly fault: string;
  readonly id: number;
  readonly phase: "begin" | "end";
  readonly detail: string;
}

/**
 * A request with its response. `returned` is Infinity if the outcome is unknown.
 * @beta
 */
export interface Operation {
  readonly op: number;
  readonly process: number;
  readonly request: HistoryRequest;
  readonly invoked: number;
  readonly returned: number;
  readonly outcome: "ok" | "fail" | "unknown";
  readonly result: HistoryResult | undefined;
  readonly error: string | undefined;
}

/**
 * Records the clients' operations, for the checkers. `Other` is the type of additional custom records.
 *
 * @example
 * const history = new History();
 * const op = history.invoke(world.clock.now(), 1, { kind: "put", key: "a", value: "7" });
 * const { revision } = await world.settle(client.put("a", "7"));
 * const result = { kind: "put", member: "", revision } as const;
 * history.add({ type: "ok", time: world.clock.now(), process: 1, op, result });
 * checkLinearizability(history.operations()); // { verdict: "ok" }
 *
 * @beta
 */
export class History<Other extends { readonly type: string } = never> {
  readonly records: (HistoryRecord | Other)[] = [];
  readonly #onRecord: ((line: string) => void) | undefined;
  #ops = 0;

  /** `onRecord` receives each record as a line of JSON. */
  constructor(onRecord?: (line: string) => void) {
    this.#onRecord = onRecord;
  }

  /** Records an invocation, and returns the number of the operation. */
  invoke(time: number, process: number, request: HistoryRequest): number {
    const op = this.#ops++;
    this.add({ type: "invoke", time, process, op, request });
    return op;
  }

  /** Appends a record. */
  add(record: HistoryRecord | Other): void {
    this.records.push(record);
    this.#onRecord?.(JSON.stringify(record));
  }

  /** Records the start or the end of a fault. `time` is in milliseconds. */
  fault(time: number, event: FaultEvent): void {
    this.add({ type: "fault", time, ...event });
  }

  /** Records any other event, for people who read the history. */
  note(time: number, note: string, member = "", detail = ""): void {
    this.add({ type: "note", time, note, member, detail });
  }

  /** Pairs each request with its result. The checkers take this list. */
  operations(): Operation[] {
    return operationsOf(this.records);
  }

  /** Serializes the history as JSON Lines (docs/reference/history-format.md). */
  toJsonLines(): string {
    return this.records.map((record) => `${JSON.stringify(record)}\n`).join("");
  }

  /** Parses a history from JSON Lines. Throws if the text is malformed. */
  static parse<Other extends { readonly type: string } = never>(text: string): History<Other> {
    const history = new History<Other>();
    for (const line of text.split("\n")) {
      if (line.trim() === "") continue;
      const record = JSON.parse(line) as HistoryRecord | Other;
      history.add(record);
      if (isOfOperation(record)) history.#ops = Math.max(history.#ops, record.op + 1);
    }
    return history;
  }
}

function isOfOperation(record: { readonly type: string }): record is Extract<HistoryRecord, { readonly op: number }> {
  return ["invoke", "ok", "fail", "info"].includes(record.type);
}

/** The operations of a history, in invocation order. */
export function operationsOf(records: readonly { readonly type: string }[]): Operation[] {
  const open = new Map<number, Operation>();
  for (const record of records.filter(isOfOperation)) {
    if (record.type === "invoke") {
      const { op, process, request, time: invoked } = record;
      const pending = { returned: Infinity, outcome: "unknown", result: undefined, error: undefined } as const;
      open.set(op, { op, process, request, invoked, ...pending });
      continue;
    }
    const invocation = open.get(record.op);
    if (invocation === undefined)
      throw new RangeError(`history: operation ${record.op} completes without an invocation`);
    if (record.type === "ok") {
      open.set(record.op, { ...invocation, returned: record.time, outcome: "ok", result: record.result });
    } else if (record.type === "fail") {
      open.set(record.op, { ...invocation, returned: record.time, outcome: "fail", error: record.error });
    } else {
      open.set(record.op, { ...invocation, error: record.error });
    }
  }
  return [...open.values()];
}

export function describeOperation(operation: Operation): string {
  const end = operation.returned === Infinity ? "?" : operation.returned.toFixed(1);
  const response =
    operation.result === undefined ? (operation.error ?? "no response") : JSON.stringify(operation.result);
  return `#${operation.op} client ${operation.process} [${operation.invoked.toFixed(1)}, ${end}] ${JSON.stringify(operation.request)} -> ${response}`;
}
