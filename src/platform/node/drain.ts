/** Closes an application's HTTP server when its open requests have their responses. */
import type { Server, ServerResponse } from "node:http";

/** A server of `node:http` or `node:https`. */
export interface HttpServer {
  /** Stops listening, and calls back when all connections have ended. */
  close(callback?: (error?: Error) => void): unknown;
  /** Cuts the connections that are still open. */
  closeAllConnections(): void;
}

/** Begins to follow the server's requests. The result closes the server, and cuts its connections if `signal` aborts. */
export function drainOf(given: HttpServer): (signal: AbortSignal) => Promise<unknown> {
  const [server, open] = [given as Server, new Set<ServerResponse>()];
  let isDraining = false;
  // With this header, a client does not send its next request into a connection that is just closing.
  const endConnection = (response: ServerResponse): unknown =>
    response.headersSent || response.setHeader("connection", "close");
  server.prependListener("request", (_, response) => {
    if (isDraining) endConnection(response);
    open.add(response);
    response.once("close", () => {
      open.delete(response);
      // `server.close` ends only the connections that are idle at that moment.
      if (isDraining) server.closeIdleConnections();
    });
  });
  return (signal) => {
    isDraining = true;
    for (const response of open) endConnection(response);
    signal.addEventListener("abort", () => server.closeAllConnections());
    return new Promise((resolve) => server.close(resolve));
  };
}
