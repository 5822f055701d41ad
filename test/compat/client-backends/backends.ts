/** The four backends of quorate's client. An application must see the same behaviour on each. */
import { onTestFinished } from "vitest";
import type { Client } from "../../../src/client/client.ts";
import { type ConnectOptions, connect } from "../../../src/embed/connect.ts";
import { Node } from "../../../src/embed/node.ts";
import { EtcdCluster } from "../../support/etcd-cluster.ts";
import { realEtcd } from "../../support/real-etcd.ts";

export interface Store extends AsyncDisposable {
  /** A new client, which is closed when the test ends. */
  client(options?: ConnectOptions): Promise<Client>;
}

export interface Backend {
  readonly name: string;
  /** Whether it uses quorate's native protocol, which carries more information than etcd's. */
  readonly isNative: boolean;
  /** Resolves to `undefined` if the backend is not available on this machine. */
  readonly open: () => Promise<Store | undefined>;
}

function over(ends: AsyncDisposable, endpoints: readonly string[], always: ConnectOptions): Store {
  return {
    async client(options = {}) {
      const client = await connect({ endpoints, ...always, ...options });
      onTestFinished(() => client.close());
      return client;
    },
    [Symbol.asyncDispose]: () => ends[Symbol.asyncDispose](),
  };
}

async function quorate(options: ConnectOptions, scheme: string): Promise<Store> {
  const node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0" });
  return over(node, [node.clientUrl!.replace("ws:", scheme)], options);
}

export const BACKENDS: readonly Backend[] = [
  {
    name: "in process",
    isNative: true,
    async open() {
      const node = await Node.open();
      return {
        client: async (options = {}) => {
          const client = node.client(options);
          onTestFinished(() => client.close());
          return client;
        },
        [Symbol.asyncDispose]: () => node[Symbol.asyncDispose](),
      };
    },
  },
  { name: "WebSocket", isNative: true, open: () => quorate({}, "ws:") },
  { name: "gRPC to quorate", isNative: false, open: () => quorate({ protocol: "etcd" }, "http:") },
  {
    name: "gRPC to etcd",
    isNative: false,
    async open() {
      const binary = realEtcd();
      if (binary === undefined) return undefined;
      const cluster = await EtcdCluster.start(binary);
      return over(cluster, cluster.endpoints, {});
    },
  },
];
