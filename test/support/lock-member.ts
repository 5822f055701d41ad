/**
 * Fixtures for the concurrency primitives: an in-memory member, and a simulated cluster whose clients can be paused.
 */
import { onTestFinished, vi } from "vitest";
import type { StoreError } from "../../src/base/errors.ts";
import { memberId } from "../../src/base/ids.ts";
import type { Client } from "../../src/client/client.ts";
import type { Node } from "../../src/embed/node.ts";
import type { Request } from "../../src/protocol/requests.ts";
import { Server } from "../../src/server/server.ts";
import type { Host } from "../../src/testing/world.ts";
import { failure } from "./failure.ts";
import { openNode } from "./node.ts";
import { ScriptedCluster } from "./scripted-cluster.ts";

export { failure };

export interface Member {
  readonly node: Node;
  readonly client: Client;
  /** The client's requests so far. */
  readonly asked: () => readonly Request[];
}

export async function member(): Promise<Member> {
  const node = await openNode();
  // Records the requests that reach the member, except client registrations.
  const spy = vi.spyOn(Server.prototype, "dispatch");
  onTestFinished(() => spy.mockRestore());
  const asked = () => spy.mock.calls.map(([request]) => request).filter(({ kind }) => kind !== "register");
  return { node, client: node.client(), asked };
}

/** Three members and clients on hosts of their own, on virtual time. */
export class Stage extends ScriptedCluster {
  #clients = 0;

  static open(seed: number): Promise<Stage> {
    return new Stage(seed).ready();
  }

  async client(): Promise<{ readonly client: Client; readonly host: Host }> {
    const name = `client${this.#clients++}`;
    const client = await this.cluster.client(name);
    onTestFinished(() => client.close());
    return { client, host: this.world.host(name) };
  }

  /** Raises the alarm of a full store. It is that of no member, so it stays until the returned function is called. */
  async fill(client: Client): Promise<() => Promise<unknown>> {
    await this.settle(client.alarms.activate({ member: memberId(1n), alarm: "nospace" }));
    return () => this.settle(client.alarms.disarm());
  }

  failure(promise: Promise<unknown>): Promise<StoreError> {
    return this.world.settle(failure(promise));
  }
}
