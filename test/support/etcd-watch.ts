import { encodeUtf8 } from "../../src/base/bytes.ts";
import { SYSTEM_USER } from "../../src/protocol/identity.ts";
import type { WatchCreate, WireWatchResponse } from "../../src/protocol/watch.ts";
import { watchHandler } from "../../src/server/etcd/watch.ts";
import { unlimitedAccount } from "../../src/transport/memory-budget.ts";
import type { ScriptedCluster } from "./scripted-cluster.ts";

/** A watch through etcd's API, on the simulated member of your choice. It resumes as etcd's Go client does. */
export class EtcdWatch {
  readonly received: WireWatchResponse[] = [];
  readonly #cluster: ScriptedCluster;
  readonly #request: WatchCreate;
  /** 0 until the watch is created. */
  resumeAt: number;
  isReading = true;
  resumeReading: () => void = () => {};
  disconnect: () => void = () => {};

  constructor(cluster: ScriptedCluster, more: Partial<WatchCreate> = {}) {
    this.#cluster = cluster;
    this.#request = { key: encodeUtf8("services/"), rangeEnd: encodeUtf8("services0"), ...more };
    this.resumeAt = more.startRevision ?? 0;
  }

  async connect(name: string): Promise<this> {
    const watch = this;
    this.disconnect();
    const serving = watchHandler(this.#cluster.cluster.server(name)!).open({
      timeoutMs: Infinity,
      requireLeader: false,
      isGateway: false,
      isKeepAlive: false,
      account: unlimitedAccount(),
      apiVersion: "3.7",
      userAgent: "grpc-go/1.79.0",
      identity: SYSTEM_USER,
      get writable() {
        return watch.isReading;
      },
      send: (response) => {
        if (response.created) this.resumeAt ||= response.header.revision;
        else {
          this.received.push(response);
          if (!response.canceled)
            this.resumeAt = (response.events.at(-1)?.kv.modRevision ?? response.header.revision) + 1;
        }
      },
      end() {},
    });
    this.resumeReading = () => {
      this.isReading = true;
      serving.writable();
    };
    this.disconnect = () => serving.cancelled();
    serving.receive({ kind: "create", ...this.#request, startRevision: this.resumeAt });
    await this.#cluster.world.runFor(10);
    return this;
  }

  get eventRevisions(): number[] {
    return this.received.flatMap(({ events }) => events.map(({ kv }) => kv.modRevision));
  }

  get isCompacted(): boolean {
    return this.received.some(({ compactRevision }) => compactRevision > 0);
  }
}
