import { printable } from "../base/printable.ts";
import { check, object, oneOf, type Schema } from "../base/validate.ts";
import type { ResponseHeader } from "../protocol/key-value.ts";
import type { AlarmRequest, AlarmType } from "../protocol/requests.ts";
import type { Alarm, AlarmResult, Response } from "../protocol/responses.ts";
import { CALL_OPTIONS, type RequestOptions } from "./kv.ts";
import { memberSchema } from "./members.ts";

/** The alarms that a call listed, raised or disarmed. */
export interface AlarmResponse {
  readonly header: ResponseHeader;
  readonly alarms: readonly Alarm[];
}

const ALARM: Schema<Alarm> = object(
  { member: memberSchema, alarm: oneOf<AlarmType>({ nospace: true, corrupt: true }) },
  "member",
  "alarm",
);

type Send = (request: AlarmRequest, options: RequestOptions) => Promise<Response<AlarmResult>>;

/**
 * Lists, raises and disarms the alarms of the cluster: `client.alarms`.
 *
 * "nospace" means that a member's state exceeds its quota. Every member then rejects writes that need space with
 * `NO_SPACE`, until that member has space again or the alarm is disarmed.
 */
export class Alarms {
  readonly #send: Send;

  /** @internal */
  constructor(send: Send) {
    this.#send = send;
  }

  /** Lists the active alarms. Linearizable. */
  async list(options: RequestOptions = {}): Promise<AlarmResponse> {
    check(CALL_OPTIONS, options);
    return this.#request({ kind: "alarm", action: "get" }, options);
  }

  /**
   * Raises an alarm manually. If you raise "nospace" for a member that has space, the member disarms the alarm within
   * seconds.
   */
  async activate(alarm: Alarm, options: RequestOptions = {}): Promise<AlarmResponse> {
    check(CALL_OPTIONS, options);
    check(ALARM, alarm, "alarm");
    return this.#request({ kind: "alarm", action: "activate", ...pick(alarm) }, options);
  }

  /**
   * Disarms one alarm, or all of them, and returns the disarmed alarms. A member that is still over its quota raises
   * its alarm again on the next write.
   *
   * @example
   * await client.compact(revision, { physical: true });
   * await client.alarms.disarm();
   */
  async disarm(alarm?: Alarm | undefined, options: RequestOptions = {}): Promise<AlarmResponse> {
    check(CALL_OPTIONS, options);
    if (alarm !== undefined) check(ALARM, alarm, "alarm");
    if (alarm !== undefined) return this.#request({ kind: "alarm", action: "deactivate", ...pick(alarm) }, options);
    const active = await this.list(options);
    let { header } = active;
    const disarmed: Alarm[] = [];
    for (const each of active.alarms) {
      const response = await this.#request({ kind: "alarm", action: "deactivate", ...pick(each) }, options);
      header = response.header;
      disarmed.push(...response.alarms);
    }
    return { header, alarms: disarmed };
  }

  async #request(request: AlarmRequest, options: RequestOptions): Promise<AlarmResponse> {
    const { header, result } = await this.#send(request, options);
    return { header, alarms: result.alarms.map(printable) };
  }
}

const pick = ({ member, alarm }: Alarm): Alarm => ({ member, alarm });
