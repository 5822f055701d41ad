/**
 * A stub `Service` for listener tests. It accepts every call and never responds, except where the test overrides it.
 */
import { clusterId, memberId } from "../../src/base/ids.ts";
import type { Clock } from "../../src/platform/clock.ts";
import { silent } from "../../src/platform/log.ts";
import type { Service } from "../../src/server/service.ts";

export const STAMP = { clusterId: clusterId(0xc1n), memberId: memberId(0xa1n) };

/** An empty watch response. */
export const EMPTY_WATCH_RESPONSE = {
  watchId: 0,
  created: false,
  canceled: false,
  compactRevision: 0,
  cancelReason: "",
  fragment: false,
  events: [],
};

export function serviceOf(clock: Clock, given: Partial<Service> = {}): Service {
  const never = new Promise<never>(() => {});
  const { handle = () => never } = given;
  return {
    id: STAMP.memberId,
    clusterId: STAMP.clusterId,
    recoveryRevision: 0,
    clock,
    log: silent,
    isRunning: true,
    isRestrictedLearner: false,
    isUnavailable: false,
    applyLagMs: 0,
    stopped: never,
    requestTimeoutMs: 7_000,
    handle,
    dispatch: (request, call, identity, caller) =>
      void handle(request, call, identity).then(
        (response) => caller.resolve(response),
        (error) => caller.reject(error),
      ),
    handleNow: () => undefined,
    isDelayed: () => false,
    retain: () => undefined,
    watch: () => ({ request() {}, resume() {}, close() {} }),
    leader: () => ({ term: 0, member: undefined }),
    isWithoutLeader: false,
    hasStateHashMismatch: false,
    onLeader() {},
    members: () => [],
    alarms: () => [],
    isAuthenticated: () => true,
    userName: () => undefined,
    reclaim: async () => {},
    metricsText: async () => "",
    ...given,
  };
}
