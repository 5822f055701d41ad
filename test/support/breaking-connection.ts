import type { Connection } from "../../src/transport/network.ts";

/**
 * "before sending": the request is lost. "after sending": only its response is lost. "before receiving": the response
 * has arrived, but the client does not see it.
 */
export type CutMoment = "before sending" | "after sending" | "before receiving";

/** Breaks the connection at the first moment for which `strikes` returns true. */
export function cutting(connection: Connection, strikes: (moment: CutMoment) => boolean): Connection {
  let isBroken = false;
  const cut = (): void => {
    isBroken = true;
    connection.close("cut by a fault");
  };
  const whole: Connection = {
    get remote() {
      return connection.remote;
    },
    get bufferedBytes() {
      return connection.bufferedBytes;
    },
    send(frame) {
      if (isBroken) return;
      if (strikes("before sending")) {
        cut();
        return;
      }
      connection.send(frame);
      if (strikes("after sending")) cut();
    },
    close: (reason) => connection.close(reason),
    completeHandshake: () => connection.completeHandshake?.(),
    onFrame() {},
    onClose() {},
  };
  connection.onFrame = (frame) => {
    if (isBroken) return;
    if (strikes("before receiving")) cut();
    else whole.onFrame(frame);
  };
  connection.onClose = (reason) => whole.onClose(reason);
  return whole;
}
