import { Outbox } from "../../src/embed/thread-messages.ts";
import type { Server } from "../../src/server/server.ts";
import { PortChannels } from "../../src/transport/channel/port-channel.ts";
import { PortListener } from "../../src/transport/channel/port-listener.ts";
import type { FromListener, ToListener } from "../../src/transport/channel/port-messages.ts";
import { SHARED_WINDOW_BYTES } from "../../src/transport/channel/shared-window.ts";

/** The port to a member's thread, on the member's virtual time. It clones and transfers as a real port does. */
export class SimulatedPort {
  readonly channels: PortChannels;
  /** While the application's thread is blocked: the messages that wait for it. */
  blocked: FromListener[] | undefined;

  /** `windowBytes` is the size of each window. */
  constructor(server: Server, windowBytes: number = SHARED_WINDOW_BYTES) {
    const { clock } = server;
    const outbox = <Message>(receive: (message: Message) => void): Outbox<Message> =>
      new Outbox((messages, transfers) => {
        const cloned = structuredClone(messages, { transfer: [...transfers] });
        clock.defer(() => cloned.forEach(receive));
      });
    const toMember = outbox<ToListener>((message) => listener.receive(message));
    const toApplication = outbox<FromListener>((message) => {
      if (this.blocked === undefined) this.channels.receive(message);
      else this.blocked.push(message);
    });
    const listener = new PortListener(server, (...sent) => toApplication.send(...sent), {
      windowBytes,
      resultsBytes: windowBytes,
    });
    this.channels = new PortChannels({
      memberId: server.id,
      clock,
      send: (...sent) => toMember.send(...sent),
      windowBytes,
    });
  }

  unblock(): void {
    const messages = this.blocked ?? [];
    this.blocked = undefined;
    for (const message of messages) this.channels.receive(message);
  }
}
