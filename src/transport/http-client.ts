/** The interface of the HTTP/2 client. */
import type { Headers } from "./http-exchange.ts";

/**
 * One request. Set the callbacks in the event loop iteration in which you made it. After `onEnd`, `onAbort` or
 * `cancel`, no callback is called any more.
 */
export interface HttpCall {
  onData: (bytes: Uint8Array) => void;
  /** The response is complete. `fields` has its headers and trailers. */
  onEnd: (status: number, fields: Headers) => void;
  /** The response was aborted. `mayBeProcessed` is false if the server certainly did not process the request. */
  onAbort: (reason: string, mayBeProcessed: boolean) => void;
  write(bytes: Uint8Array): void;
  /** Ends the request. The response may still be arriving. */
  end(bytes?: Uint8Array): void;
  cancel(): void;
  /** Backpressure: until `resume`, `onData` is not called, and a server that sends a lot has to wait. */
  pause(): void;
  resume(): void;
}

export interface HttpClient {
  /** The server's address, for errors. */
  readonly remote: string;
  request(path: string, headers: Headers): HttpCall;
  /** Resolves once the server has responded. Never rejects: `onClose` reports a lost connection. */
  ping(): Promise<void>;
  /** Called once, when the connection accepts no more requests. Requests in flight may still get a response. */
  onClose: (reason: string) => void;
  /** Also aborts every request on the connection. */
  close(): void;
}
