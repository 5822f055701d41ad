/**
 * The active alarms of the whole cluster. While any member has the "nospace" alarm, all members reject writes that need
 * space.
 */
import { compareIds, EVERY_MEMBER, type MemberId } from "../base/ids.ts";
import type { AlarmType } from "../protocol/requests.ts";
import type { Alarm } from "../protocol/responses.ts";
import type { AlarmCommand } from "./command.ts";
import { alarmKey, encodeAlarm } from "./records.ts";
import type { StateHash } from "./state-hash.ts";
import type { StateStore } from "./state-store.ts";

export class AlarmStore {
  readonly #store: StateStore;
  readonly #hash: StateHash;
  /** Sorted by member, ascending. */
  list: readonly Alarm[] = [];
  /** At least one member is out of space. */
  noSpace: boolean = false;

  constructor(store: StateStore, hash: StateHash) {
    this.#store = store;
    this.#hash = hash;
  }

  /** Loads one alarm from the persisted state. */
  load(alarm: Alarm): void {
    this.#set([...this.list, alarm]);
  }

  isActive(member: MemberId, alarm: AlarmType): boolean {
    return this.list.some((one) => one.member === member && one.alarm === alarm);
  }

  /**
   * `activate` returns the alarm, even if it was already active. `deactivate` returns the alarms that it cleared
   * (etcd-semantics 7.3). `EVERY_MEMBER` clears the alarm for each member.
   */
  apply({ action, member, alarm }: AlarmCommand): readonly Alarm[] {
    if (action === "activate") {
      const one: Alarm = { member, alarm };
      if (!this.isActive(member, alarm)) this.#raise(one);
      return [one];
    }
    const cleared = this.list.filter(
      (one) => one.alarm === alarm && (member === EVERY_MEMBER || one.member === member),
    );
    for (const one of cleared) this.#clear(one);
    return cleared;
  }

  /** Clears the alarms of a removed member, because it can no longer do so itself. */
  memberRemoved(member: MemberId): void {
    for (const one of this.list.filter((each) => each.member === member)) this.#clear(one);
  }

  #raise(one: Alarm): void {
    const key = alarmKey(one);
    const bytes = encodeAlarm();
    this.#hash.bytes(key);
    this.#hash.bytes(bytes);
    this.#store.write(key, bytes);
    this.#set([...this.list, one]);
  }

  #clear(one: Alarm): void {
    const key = alarmKey(one);
    this.#hash.bytes(key);
    this.#hash.word(0);
    this.#store.delete(key);
    this.#set(this.list.filter(({ member, alarm }) => member !== one.member || alarm !== one.alarm));
  }

  #set(list: readonly Alarm[]): void {
    this.list = [...list].sort((a, b) => compareIds(a.member, b.member) || (a.alarm < b.alarm ? 1 : -1));
    this.noSpace = list.some(({ alarm }) => alarm === "nospace");
  }
}
