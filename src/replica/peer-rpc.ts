/**
 * Peer RPC: requests that a member forwards to another one, usually the leader. They use the same connections as Raft's
 * messages. A message begins with the bytes `PEER_CALL` and `REQUEST`, `ANSWER` or `ERROR`. Then follow:
 *
 *    request    call id: 4 bytes | timeout in ms: 4 bytes | request
 *    response   call id: 4 bytes | response
 *    error      call id: 4 bytes | error
 */
import { viewOf } from "../base/bytes.ts";
import { outcomeWithoutAnswer, StoreError } from "../base/errors.ts";
import type { MemberId } from "../base/ids.ts";
import type { Clock } from "../platform/clock.ts";
import {
  decodeError,
  decodeRequest,
  decodeResponse,
  encodeError,
  encodeRequest,
  encodeResponse,
} from "../protocol/codec.ts";
import type { ResponseHeader } from "../protocol/key-value.ts";
import { ruleOf } from "../protocol/request-table.ts";
import type { Request } from "../protocol/requests.ts";
import type { Response, Result, ResultOf } from "../protocol/responses.ts";
import { WaitingCalls } from "../transport/pending-calls.ts";

/** The first byte of these messages. Raft's messages begin with their format version instead. */
export const PEER_CALL = 0xca;

const REQUEST = 0;
const ANSWER = 1;
const ERROR = 2;
const REQUEST_HEADER = 10;
const ANSWER_HEADER = 6;

/** The maximum number of calls in flight in each direction. */
const CALLS_MAX = 1 << 14;
/** The maximum timeout of a call. */
const SERVE_MS_MAX = 60_000;

export interface PeerCallsOptions {
  readonly clock: Clock;
  /** Counts the starts of this member. With it, a response from before a restart matches no new call. */
  readonly incarnation: number;
  /** Returns false if the message was certainly not sent. */
  readonly send: (to: MemberId, message: Uint8Array) => boolean;
  /** Handles a request of another member, or rejects. */
  readonly serve: (request: Request, deadline: number) => Promise<Result>;
  readonly header: () => ResponseHeader;
}

export class PeerCalls {
  readonly #o: PeerCallsOptions;
  /** Each call is stored with the member that it was sent to. */
  readonly #waiting: WaitingCalls<MemberId>;
  /** A call id has 12 bits of `incarnation`, and 20 bits for the number of the call. */
  readonly #firstNumber: number;
  #serving = 0;

  constructor(options: PeerCallsOptions) {
    this.#o = options;
    this.#firstNumber = (options.incarnation << 20) >>> 0;
    const { clock } = options;
    const numberMask = (1 << 20) - 1;
    this.#waiting = new WaitingCalls({ clock, maxCalls: CALLS_MAX, maxBytes: Infinity, graceMs: 0, numberMask });
  }

  /**
   * Throws the error of the other member. If no response arrives, throws `TIMEOUT`, `CONNECTION_LOST`, `LEADER_CHANGED`
   * or `STOPPED`. If nothing was sent, throws `NO_LEADER` or `TOO_MANY_REQUESTS`.
   */
  async call<Q extends Request>(to: MemberId, request: Q, deadline: number): Promise<ResultOf<Q>> {
    const timeoutMs = Math.max(1, Math.min(SERVE_MS_MAX, Math.ceil(deadline - this.#o.clock.now())));
    const { result } = await new Promise<Response>((resolve, reject) => {
      const body = encodeRequest(request);
      const call = this.#waiting.add(request, { timeoutMs }, 0, to, resolve, reject);
      this.#waiting.sent(call);
      const message = new Uint8Array(REQUEST_HEADER + body.length);
      const view = viewOf(message);
      message[0] = PEER_CALL;
      message[1] = REQUEST;
      view.setUint32(2, this.#firstNumber + call.number);
      view.setUint32(6, timeoutMs);
      message.set(body, REQUEST_HEADER);
      if (this.#o.send(to, message)) return;
      this.#waiting.end(call);
      throw new StoreError("NO_LEADER");
    });
    return result as ResultOf<Q>;
  }

  onMessage(from: MemberId, message: Uint8Array): void {
    if (message.length < ANSWER_HEADER) return;
    const call = viewOf(message).getUint32(2);
    if (message[1] === REQUEST) {
      if (message.length < REQUEST_HEADER) return;
      const ms = Math.min(SERVE_MS_MAX, viewOf(message).getUint32(6));
      void this.#serve(from, call, this.#o.clock.now() + ms, message.slice(REQUEST_HEADER));
      return;
    }
    const waiting = this.#waiting.get((call - this.#firstNumber) >>> 0);
    if (waiting?.more !== from) return;
    this.#waiting.end(waiting);
    const body = message.slice(ANSWER_HEADER);
    try {
      if (message[1] === ANSWER) waiting.resolve(decodeResponse(body));
      else waiting.reject(decodeError(body));
    } catch (cause) {
      waiting.reject(new StoreError("INTERNAL", { outcome: "unknown", cause }));
    }
  }

  /** The connection closed, so the peer's responses will not arrive. */
  peerDown(peer: MemberId): void {
    this.#waiting.giveUpAll("CONNECTION_LOST", {}, ({ more: to }) => to === peer);
  }

  /** Fails all read-only calls that did not go to the new leader. Their callers can then retry. */
  leaderChanged(leader: MemberId | undefined): void {
    this.#waiting.giveUpAll("LEADER_CHANGED", {}, ({ more: to, changesNothing }) => changesNothing && to !== leader);
  }

  endAll(): void {
    this.#waiting.giveUpAll("STOPPED", {});
  }

  async #serve(from: MemberId, call: number, deadline: number, body: Uint8Array): Promise<void> {
    let answer: Uint8Array;
    let kind = ANSWER;
    let isQuestion = true;
    this.#serving += 1;
    try {
      if (this.#serving > CALLS_MAX) throw new StoreError("TOO_MANY_REQUESTS");
      const request = decodeRequest(body);
      isQuestion = ruleOf(request, "changes") === "nothing";
      const result = await this.#o.serve(request, deadline);
      answer = encodeResponse({ header: this.#o.header(), result });
    } catch (error) {
      const known = StoreError.is(error) ? error : new StoreError("INTERNAL", { outcome: "unknown", cause: error });
      answer = encodeError(known);
      kind = ERROR;
    } finally {
      this.#serving -= 1;
    }
    if (this.#reply(from, call, kind, answer) || kind === ERROR) return;
    // The response could not be queued: too many bytes wait for that member, or the response is larger than it accepts.
    // A short error may still fit.
    const refusal = new StoreError("TOO_MANY_REQUESTS", {
      outcome: outcomeWithoutAnswer(isQuestion, "answered"),
      message: `quorate: an answer of ${answer.length} bytes could not be sent to the member that requested it`,
    });
    this.#reply(from, call, ERROR, encodeError(refusal));
  }

  #reply(to: MemberId, call: number, kind: number, body: Uint8Array): boolean {
    const message = new Uint8Array(ANSWER_HEADER + body.length);
    message[0] = PEER_CALL;
    message[1] = kind;
    viewOf(message).setUint32(2, call);
    message.set(body, ANSWER_HEADER);
    return this.#o.send(to, message);
  }
}
