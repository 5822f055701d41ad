import { malformedRequest, StoreError } from "../base/errors.ts";
import { formatId, type MemberId } from "../base/ids.ts";
import { printable } from "../base/printable.ts";
import { check, flag, id, listOf, object, type Schema, text } from "../base/validate.ts";
import { decodeMemberStats } from "../health/stats.ts";
import type { Member, ResponseHeader } from "../protocol/key-value.ts";
import type { Request } from "../protocol/requests.ts";
import type { Response, ResultOf } from "../protocol/responses.ts";
import { CALL, CALL_OPTIONS, type RequestOptions } from "./kv.ts";
import { isUnsupported } from "./retry.ts";

/** The member list after the call. */
export interface MemberListResponse {
  readonly header: ResponseHeader;
  /** All members. The name of a member that has never started is empty. */
  readonly members: readonly Member[];
}

/** The response of `client.members.add()` and `client.members.replace()`. */
export interface MemberAddResponse extends MemberListResponse {
  /** The new member. Start it with `join` and the same peer address. */
  readonly member: Member;
}

export const memberSchema: Schema<MemberId> = id("the id of a member");
const URLS: Schema<readonly string[]> = listOf(text);
const LIST_OPTIONS: Schema<RequestOptions & { readonly linearizable?: boolean | undefined }> = object({
  ...CALL,
  linearizable: flag,
});
const ADD_OPTIONS: Schema<RequestOptions & { readonly isLearner?: boolean | undefined }> = object({
  ...CALL,
  isLearner: flag,
});

type MembersRequest = Extract<
  Request,
  { readonly kind: "memberList" | "memberAdd" | "memberRemove" | "memberUpdate" | "memberPromote" }
>;
type Send = <Q extends Request>(request: Q, options: RequestOptions) => Promise<Response<ResultOf<Q>>>;
type Status = (endpoint: string, options: RequestOptions) => Promise<{ readonly header: ResponseHeader }>;

/** How long `replace` waits for the status of a member that should be down. */
const STATUS_TIMEOUT_MS = 2_000;
/** After a restart, a member waits for five seconds before it changes the membership. */
const REPLACE_TIMEOUT_MS = 10_000;

/** Cluster membership: `client.members` lists, adds, removes, replaces, updates and promotes members. */
export class Members {
  readonly #send: Send;
  readonly #status: Status;

  /** @internal */
  constructor(send: Send, status: Status) {
    this.#send = send;
    this.#status = status;
  }

  /**
   * Lists the members. Linearizable by default. With `linearizable: false`, the member returns its local list, which
   * may be stale.
   */
  async list(
    options: RequestOptions & { readonly linearizable?: boolean | undefined } = {},
  ): Promise<MemberListResponse> {
    check(LIST_OPTIONS, options);
    return this.#request({ kind: "memberList", linearizable: options.linearizable ?? true }, options);
  }

  /**
   * Adds a member that is not running yet. `peerUrls` are the addresses at which the other members will reach it. Then
   * start the new member with `Node.open({ join })` or `quorate server`. With `isLearner`, it replicates all data, but
   * does not vote until you `promote` it.
   *
   * Throws `MEMBER_BAD_URLS`, `PEER_URL_EXISTS`, `MEMBER_NOT_ENOUGH_STARTED`, `UNHEALTHY`, `TOO_MANY_LEARNERS`.
   *
   * @example
   * const { member } = await client.members.add(["ws://127.0.0.1:7407"], { isLearner: true });
   */
  async add(
    peerUrls: readonly string[],
    options: RequestOptions & { readonly isLearner?: boolean | undefined } = {},
  ): Promise<MemberAddResponse> {
    check(ADD_OPTIONS, options);
    check(URLS, peerUrls, "peerUrls");
    const request = { kind: "memberAdd", peerUrls: [...peerUrls], isLearner: options.isLearner } as const;
    const { header, result } = await this.#send(request, options);
    // Every response to this request includes the new member.
    return { header, member: printable(result.member!), members: result.members.map(printable) };
  }

  /**
   * Removes a member. If it is running, it shuts itself down. Throws `MEMBER_NOT_FOUND`, `MEMBER_NOT_ENOUGH_STARTED`,
   * `UNHEALTHY`.
   */
  async remove(id: MemberId, options: RequestOptions = {}): Promise<MemberListResponse> {
    check(CALL_OPTIONS, options);
    check(memberSchema, id, "id");
    return this.#request({ kind: "memberRemove", id }, options);
  }

  /**
   * Replaces a member that has lost its data: removes it, and adds a new member with the same peer URLs. `member` is its
   * name or its id. Then start it as before, with an empty directory. `timeoutMs` applies to each step, default 10,000.
   *
   * Throws `MEMBER_NOT_FOUND`, `INVALID_REQUEST` if the member is running, and the errors of `remove` and `add`. If only
   * the removal succeeded, the outcome is "unknown", `details.removed` is the member's name, and the message says how to
   * add the member.
   *
   * @example
   * await client.members.replace("n3");
   */
  async replace(member: string | MemberId, options: RequestOptions = {}): Promise<MemberAddResponse> {
    check(CALL_OPTIONS, options);
    if (typeof member !== "string") check(memberSchema, member, "member");
    const call = { signal: options.signal, timeoutMs: options.timeoutMs ?? REPLACE_TIMEOUT_MS };
    const { members } = await this.list(call);
    // Members that never started have no name.
    const lost = members.find(({ id, name }) => id === member || (name === member && name !== ""));
    if (lost === undefined) throw new StoreError("MEMBER_NOT_FOUND");
    const { id, peerUrls, isLearner } = lost;
    const name = lost.name || formatId(id);
    if (await this.#isRunning(lost, call)) {
      throw malformedRequest(`${name} is running and has its data: stop it first if you want to replace it`);
    }
    await this.remove(id, call);
    return this.add(peerUrls, { ...call, isLearner }).catch((cause: unknown) => {
      if (!StoreError.is(cause)) throw cause;
      const again = `client.members.add(${JSON.stringify(peerUrls)}, { isLearner: ${isLearner} })`;
      const message = `${cause.message}. ${name} was removed. If it is not in the list again, call \`${again}\``;
      const details = { ...cause.details, removed: name };
      throw new StoreError(cause.code, { outcome: "unknown", message, details, cause });
    });
  }

  async #isRunning({ id, clientUrls }: Member, call: RequestOptions): Promise<boolean> {
    try {
      const { result } = await this.#send({ kind: "stats" }, call);
      return decodeMemberStats(result).some(({ member, now }) => member.id === id && now !== undefined);
    } catch (error) {
      if (!isUnsupported(error)) throw error;
    }
    // etcd has no stats, so ask the member itself.
    const ask = (url: string) => this.#status(url, { ...call, timeoutMs: STATUS_TIMEOUT_MS }).catch(() => undefined);
    return (await Promise.all(clientUrls.map(ask))).some((response) => response?.header.memberId === id);
  }

  /**
   * Updates the peer URLs at which the other members reach a member. Throws `MEMBER_NOT_FOUND`, `MEMBER_BAD_URLS`,
   * `PEER_URL_EXISTS`.
   */
  async update(id: MemberId, peerUrls: readonly string[], options: RequestOptions = {}): Promise<MemberListResponse> {
    check(CALL_OPTIONS, options);
    check(memberSchema, id, "id");
    check(URLS, peerUrls, "peerUrls");
    return this.#request({ kind: "memberUpdate", id, peerUrls: [...peerUrls] }, options);
  }

  /** Promotes a learner to a voter. Throws `MEMBER_NOT_FOUND`, `MEMBER_NOT_LEARNER`, `MEMBER_LEARNER_NOT_READY`. */
  async promote(id: MemberId, options: RequestOptions = {}): Promise<MemberListResponse> {
    check(CALL_OPTIONS, options);
    check(memberSchema, id, "id");
    return this.#request({ kind: "memberPromote", id }, options);
  }

  async #request(request: MembersRequest, options: RequestOptions): Promise<MemberListResponse> {
    const { header, result } = await this.#send(request, options);
    return { header, members: result.members.map(printable) };
  }
}
