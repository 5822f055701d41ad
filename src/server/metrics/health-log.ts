/**
 * Logs each health issue of the cluster (checks.ts) when it appears, and again when it is resolved. The leader does
 * this for the whole cluster. While there is no leader, every member does.
 */

import { checkHealth, type HealthIssue } from "../../health/checks.ts";
import type { MemberStats } from "../../health/stats.ts";
import type { Logger } from "../../platform/log.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";

export interface HealthLogOptions {
  readonly log: Logger;
  readonly raftHost: RaftHost;
  readonly isLeaderless: () => boolean;
  readonly isInPod?: boolean | undefined;
}

export class HealthLog {
  readonly #options: HealthLogOptions;
  /** The issues that have been logged, by id and text. */
  #logged: ReadonlyMap<string, HealthIssue> = new Map();

  constructor(options: HealthLogOptions) {
    this.#options = options;
  }

  report(members: readonly MemberStats[]): void {
    const { log, raftHost, isLeaderless, isInPod } = this.#options;
    if (raftHost.soft.role !== "leader" && !isLeaderless()) {
      this.#logged = new Map();
      return;
    }
    // The autopilot logs this one, because only it knows the zones.
    const found = checkHealth(members, [], [], [], isInPod).filter(({ id }) => id !== "NoZoneFailureTolerance");
    const now = new Map(found.map((issue) => [`${issue.id} ${issue.text}`, issue]));
    for (const [key, { id, text, action, command, on }] of now) {
      if (!this.#logged.has(key)) log.warn({ check: id, action, command, on }, text);
    }
    for (const [key, { id, text }] of this.#logged) if (!now.has(key)) log.info({ check: id }, `resolved: ${text}`);
    this.#logged = now;
  }
}
