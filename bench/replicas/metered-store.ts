/** MinIO behind a proxy that counts requests and bytes, and can delay each request. */
import { once } from "node:events";
import { createServer, type IncomingMessage, request, type Server, type ServerResponse } from "node:http";
import type { AddressInfo, Socket } from "node:net";
import { pipeline } from "node:stream";
import { setTimeout as sleep } from "node:timers/promises";
import { positionOf } from "../../src/backup/names.ts";
import { listBackups } from "../../src/index.ts";
import { S3Server } from "../../test/support/s3-server.ts";

export class MeteredStore implements AsyncDisposable {
  requests = 0;
  delayMs = 0;
  /** When the last bytes of a snapshot have passed, by `performance.now()`. */
  snapshotAt = -Infinity;
  readonly #s3: S3Server;
  readonly #proxy: Server = createServer((incoming, outgoing) => void this.#forward(incoming, outgoing));
  readonly #sockets: Socket[] = [];

  static async start(dir: string): Promise<MeteredStore> {
    const store = new MeteredStore(await S3Server.start(dir));
    Object.assign(process.env, store.#s3.env);
    await once(store.#proxy.listen(0, "127.0.0.1"), "listening");
    return store;
  }

  private constructor(s3: S3Server) {
    this.#s3 = s3;
    this.#proxy.on("connection", (socket) => this.#sockets.push(socket));
  }

  /** In both directions, with the headers. */
  get bytes(): number {
    return this.#sockets.reduce((sum, { bytesRead, bytesWritten }) => sum + bytesRead + bytesWritten, 0);
  }

  urlOf(prefix: string): string {
    return this.#s3.urlOf(prefix, (this.#proxy.address() as AddressInfo).port);
  }

  /** Bypasses the proxy. */
  directUrlOf(prefix: string): string {
    return this.#s3.urlOf(prefix);
  }

  /** The newest revision, and the log since the newest snapshot. This is not counted. */
  async chainOf(prefix: string): Promise<{ revision: number; objects: number; logBytes: number }> {
    const backups = await listBackups(this.directUrlOf(prefix));
    const logs = backups.map(({ url }) => positionOf(/backups\/[^?]+/.exec(url)![0])!.log);
    const chain = logs.slice(0, logs.indexOf(undefined));
    const logBytes = chain.reduce((sum, log) => sum + log!.bytes, 0);
    return { revision: backups[0]?.revision ?? 0, objects: chain.length, logBytes };
  }

  async #forward(incoming: IncomingMessage, outgoing: ServerResponse): Promise<void> {
    this.requests += 1;
    if (this.delayMs > 0) await sleep(this.delayMs);
    const { method, url: path, headers } = incoming;
    const note = (): void => {
      if (path!.includes(".snap")) this.snapshotAt = performance.now();
    };
    const forwarded = request({ host: "127.0.0.1", port: this.#s3.port, method, path, headers }, (response) => {
      // The replica may have stopped meanwhile, and `pipeline` then throws.
      if (outgoing.destroyed) return void response.destroy();
      pipeline(response, outgoing.writeHead(response.statusCode!, response.headers), () => {});
      response.on("data", note);
    });
    pipeline(incoming, forwarded, (error) => error && outgoing.destroy());
    incoming.on("data", note);
    forwarded.on("error", () => outgoing.destroy());
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#proxy.close().closeAllConnections();
    await this.#s3.stop();
  }
}
