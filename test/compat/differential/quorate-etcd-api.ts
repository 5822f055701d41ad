/** A quorate member in this process, called through the etcd v3 API: over gRPC, or through the JSON gateway. */
import { Agent, request as httpRequest } from "node:http";
import type { ServiceError } from "@grpc/grpc-js";
import { silent } from "../../../src/platform/log.ts";
import { MemoryDisk } from "../../../src/platform/memory-disk.ts";
import { nodeWorld } from "../../../src/platform/node/world.ts";
import { Server } from "../../../src/server/server.ts";
import { WebSocketNetwork } from "../../../src/transport/node/websocket.ts";
import { GrpcClient, type Json } from "../../support/grpc-client.ts";
import { Mailbox } from "./feed.ts";
import { bodyOf, parseGatewayResponse, pathOf, WATCH_PATH, watchBodyOf, watchMessageOfGateway } from "./gateway.ts";
import type { CallRequest, Side, StepResponse, WatchFeed } from "./response.ts";

/** The method, and its messages without `Request` and `Response`. */
const METHODS: Readonly<Record<CallRequest["kind"], readonly [string, string]>> = {
  range: ["KV/Range", "Range"],
  put: ["KV/Put", "Put"],
  deleteRange: ["KV/DeleteRange", "DeleteRange"],
  txn: ["KV/Txn", "Txn"],
  compact: ["KV/Compact", "Compaction"],
  leaseGrant: ["Lease/LeaseGrant", "LeaseGrant"],
  leaseRevoke: ["Lease/LeaseRevoke", "LeaseRevoke"],
  leaseKeepAlive: ["Lease/LeaseKeepAlive", "LeaseKeepAlive"],
  leaseTimeToLive: ["Lease/LeaseTimeToLive", "LeaseTimeToLive"],
  leaseList: ["Lease/LeaseLeases", "LeaseLeases"],
};

/** An entry point of the etcd v3 API. Responses are in the gateway's JSON format. */
interface EntryPoint extends Disposable {
  ask(request: CallRequest): Promise<string>;
  watch(
    onMessage: (line: string) => void,
    ended: (error: Error) => void,
  ): { write(request: Json): void; close(): void };
}

class GrpcListener implements EntryPoint {
  readonly #client: GrpcClient;

  constructor(address: string) {
    this.#client = new GrpcClient(address);
  }

  async ask(request: CallRequest): Promise<string> {
    const [method, name] = METHODS[request.kind];
    const path = `/etcdserverpb.${method}`;
    const names = [`${name}Request`, `${name}Response`] as const;
    try {
      if (request.kind !== "leaseKeepAlive")
        return JSON.stringify(await this.#client.call(path, names, bodyOf(request)));
      const stream = this.#client.stream(path, names);
      stream.write(bodyOf(request));
      stream.end();
      let answer: Json | undefined;
      for await (answer of stream);
      return JSON.stringify({ result: answer });
    } catch (error) {
      const { code, details } = error as ServiceError;
      if (code === undefined) throw error;
      return JSON.stringify({ code, message: details });
    }
  }

  watch(onMessage: (line: string) => void, ended: (error: Error) => void): ReturnType<EntryPoint["watch"]> {
    const stream = this.#client.stream("/etcdserverpb.Watch/Watch", ["WatchRequest", "WatchResponse"]);
    const read = async (): Promise<void> => {
      for await (const result of stream) onMessage(JSON.stringify({ result }));
      throw new Error("the watch stream ended");
    };
    read().catch(ended);
    return { write: (request) => stream.write(request), close: () => stream.cancel() };
  }

  [Symbol.dispose](): void {
    this.#client[Symbol.dispose]();
  }
}

class GatewayEntryPoint implements EntryPoint {
  readonly #url: string;
  readonly #agent = new Agent({ keepAlive: true, maxSockets: 1 });

  constructor(address: string) {
    this.#url = `http://${address}`;
  }

  ask(request: CallRequest): Promise<string> {
    return new Promise((resolve, reject) => {
      const call = httpRequest(this.#url + pathOf(request), { agent: this.#agent, method: "POST" }, (reply) => {
        let text = "";
        reply.setEncoding("utf8");
        reply.on("data", (part) => (text += part));
        reply.on("error", reject);
        reply.on("end", () => resolve(text));
      });
      call.on("error", reject);
      call.end(JSON.stringify(bodyOf(request)));
    });
  }

  /** Requests are streamed in the body while responses arrive, one per line. */
  watch(onMessage: (line: string) => void, ended: (error: Error) => void): ReturnType<EntryPoint["watch"]> {
    const call = httpRequest(this.#url + WATCH_PATH, { method: "POST", agent: false }, (reply) => {
      let rest = "";
      reply.setEncoding("utf8");
      reply.on("data", (part: string) => {
        const lines = (rest + part).split("\n");
        rest = lines.pop()!;
        for (const line of lines) onMessage(line);
      });
      reply.on("error", ended);
      reply.on("end", () => ended(new Error("the watch stream ended")));
    });
    call.on("error", ended);
    return { write: (request) => void call.write(JSON.stringify(request)), close: () => call.destroy() };
  }

  [Symbol.dispose](): void {
    this.#agent.destroy();
  }
}

const DOORS = { grpc: GrpcListener, gateway: GatewayEntryPoint } as const;

export class QuorateViaEtcdApi implements Side {
  readonly #server: Server;
  readonly #door: EntryPoint;

  private constructor(server: Server, door: EntryPoint) {
    this.#server = server;
    this.#door = door;
  }

  static async start(way: keyof typeof DOORS): Promise<QuorateViaEtcdApi> {
    const world = nodeWorld({ dir: ".", log: silent });
    const { clock, random } = world;
    const server = await Server.open(
      { ...world, disk: new MemoryDisk({ clock, random }), network: new WebSocketNetwork() },
      { name: "default", bootstrap: { kind: "alone" }, listenClientUrl: "ws://127.0.0.1:0" },
    );
    return new QuorateViaEtcdApi(server, new DOORS[way](new URL(server.clientUrl!).host));
  }

  async ask(request: CallRequest): Promise<StepResponse> {
    return parseGatewayResponse(request, await this.#door.ask(request));
  }

  async watch(): Promise<WatchFeed> {
    const mailbox = new Mailbox();
    const onMessage = (line: string): void => {
      try {
        mailbox.put(watchMessageOfGateway(line));
      } catch (error) {
        mailbox.fail(error);
      }
    };
    const stream = this.#door.watch(onMessage, (error) => mailbox.fail(error));
    return {
      request: (request) => stream.write(watchBodyOf(request)),
      next: () => mailbox.take(),
      close: () => {
        mailbox.fail(new Error("closed"));
        stream.close();
      },
    };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#door[Symbol.dispose]();
    await this.#server.close();
  }
}
