/** The caller's side of HTTP/2. */
import type { Headers } from "./http-exchange.ts";

/**
 * One request. Set the callbacks in the turn in which you made it. After `onEnd`, `onAbort` or `cancel`, no callback is
 * called any more.
 */
export interface HttpCall {
  onData: (bytes: Uint8Array) => void;
  /** The answer is complete. `fields` has its headers and trailers. */
  onEnd: (status: number, fields: Headers) => void;
  /** The answer was cut off. `isTaken` is false if the other side certainly did nothing with the request. */
  onAbort: (reason: string, isTaken: boolean) => void;
  write(bytes: Uint8Array): void;
  /** Ends the request. The answer may still be arriving. */
  end(bytes?: Uint8Array): void;
  cancel(): void;
  /** Until `resume`, `onData` is not called, and a server that sends much has to wait. */
  pause(): void;
  resume(): void;
}

export interface HttpCaller {
  /** The other side's address, for errors. */
  readonly remote: string;
  request(path: string, headers: Headers): HttpCall;
  /** Resolves once the other side has answered. Never rejects: `onClose` reports a lost connection. */
  ping(): Promise<void>;
  /** Called once, when the connection takes no more requests. Requests under way may still be answered. */
  onClose: (reason: string) => void;
  /** Also ends every request on the connection. */
  close(): void;
}
