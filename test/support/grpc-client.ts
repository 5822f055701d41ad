/** An independent gRPC client, built on @grpc/grpc-js and protobufjs. */
import { type CallOptions, Client, credentials, Metadata, type ServiceError } from "@grpc/grpc-js";
import { oracle } from "./etcd-proto.ts";

export type Json = Readonly<Record<string, unknown>>;

export interface Stream extends AsyncIterable<Json> {
  write(request: Json): void;
  end(): void;
  cancel(): void;
}

export class GrpcClient implements Disposable {
  readonly #client: Client;

  constructor(address: string, userAgent: string = "") {
    const options = { "grpc.max_receive_message_length": -1, "grpc.primary_user_agent": userAgent };
    this.#client = new Client(address, credentials.createInsecure(), options);
  }

  /** `names` are the request and response message names. Rejects with grpc-js's `ServiceError`. */
  call(path: string, names: readonly [string, string], request: Json = {}, options: CallOptions = {}): Promise<Json> {
    const [requestType, responseType] = names.map(oracle) as [ReturnType<typeof oracle>, ReturnType<typeof oracle>];
    return new Promise((resolve, reject) => {
      const done = (error: ServiceError | null, response?: Json): void => (error ? reject(error) : resolve(response!));
      const write = (value: Json): Buffer => Buffer.from(requestType.encode(value));
      this.#client.makeUnaryRequest<Json, Json>(
        path,
        write,
        responseType.decode,
        request,
        new Metadata(),
        options,
        done,
      );
    });
  }

  stream(path: string, names: readonly [string, string], headers: Readonly<Record<string, string>> = {}): Stream {
    const [requestType, responseType] = names.map(oracle) as [ReturnType<typeof oracle>, ReturnType<typeof oracle>];
    const metadata = new Metadata();
    for (const [name, value] of Object.entries(headers)) metadata.set(name, value);
    const write = (value: Json): Buffer => Buffer.from(requestType.encode(value));
    const call = this.#client.makeBidiStreamRequest<Json, Json>(path, write, responseType.decode, metadata);
    // The reader gets the error. Without this listener, a cancelled stream would be an uncaught error.
    call.on("error", () => {});
    return {
      write: (request) => void call.write(request),
      end: () => call.end(),
      cancel: () => call.cancel(),
      [Symbol.asyncIterator]: () => call[Symbol.asyncIterator]() as AsyncIterator<Json>,
    };
  }

  [Symbol.dispose](): void {
    this.#client.close();
  }
}
