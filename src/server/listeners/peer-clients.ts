/**
 * Clients on the peer port: the spares and learners of this cluster, which reach the voters without a client port. The
 * peer handshake has authenticated such a connection before it arrives here
 * (docs/internals/design/replicas.md#routing).
 */
import { ANONYMOUS, SYSTEM_USER } from "../../protocol/identity.ts";
import type { MemoryBudget } from "../../transport/memory-budget.ts";
import type { Connection } from "../../transport/network.ts";
import { clientsOnlyMesh, type PeerClientOptions } from "../../transport/peer/peer-client.ts";
import type { PeerMesh } from "../../transport/peer/peers.ts";
import type { Service } from "../service.ts";
import { ClientProtocolServer } from "./websocket.ts";

export interface PeerClientsOptions extends PeerClientOptions {
  /** The secret of the other processes of the directory, which a member without a peer port serves on loopback. */
  readonly localSecret?: string | undefined;
  readonly maxMessageBytes: number;
  readonly budget: MemoryBudget;
}

const NOT_A_VOTER = "this member is not a voter";

export class PeerClients {
  readonly #service: Service;
  readonly #options: PeerClientsOptions;
  /** Created for the first client. */
  #sessions: ClientProtocolServer | undefined;
  #localPort: PeerMesh | undefined;
  /** The address of the port for `localSecret`. */
  localUrl: string | undefined;

  constructor(service: Service, options: PeerClientsOptions) {
    this.#service = service;
    this.#options = options;
  }

  /** Opens the port for `localSecret`. */
  async open(): Promise<void> {
    const { localSecret: secret, maxMessageBytes } = this.#options;
    const options = { ...this.#options, log: this.#service.log, secret, maxFrameBytes: maxMessageBytes };
    this.#localPort = clientsOnlyMesh(options, "ws://127.0.0.1:0", (connection) => this.accept(connection));
    this.localUrl = await this.#localPort.listen();
  }

  accept(connection: Connection): void {
    const service = this.#service;
    const { localSecret, secret = localSecret, maxMessageBytes, budget } = this.#options;
    // A peer can read and change all data anyway. But on a loopback port, the handshake may have proved nothing.
    const identity = secret !== undefined || connection.hasCertificate === true ? SYSTEM_USER : ANONYMOUS;
    if (!service.isRunning || !this.#isVoter) connection.close(NOT_A_VOTER);
    else if (!service.isAuthenticated(identity)) {
      connection.close("authentication is enabled, so the members need a cluster secret or peer certificates");
    } else {
      connection.useBudget?.(budget);
      this.#sessions ??= new ClientProtocolServer(service, { maxFrameBytes: maxMessageBytes });
      this.#sessions.accept(connection, identity);
    }
  }

  onMembersChanged(): void {
    if (!this.#isVoter) this.#disconnect();
  }

  /**
   * A member that learns of its removal from a peer still lists itself as a voter. So a client can connect again, for
   * example for a snapshot. Its other calls then fail at once.
   */
  onRemoved(): void {
    this.#disconnect();
  }

  /** A removed member never learns the outcome of its last proposals, so its clients must fail over now. */
  #disconnect(): void {
    const sessions = this.#sessions;
    // The caller that removed this member gets its response first.
    if (sessions !== undefined) this.#service.clock.defer(() => sessions.disconnect(NOT_A_VOTER));
  }

  async close(): Promise<void> {
    this.#sessions?.close();
    await this.#localPort?.close();
  }

  get #isVoter(): boolean {
    return this.#service.members().some(({ id, isLearner }) => id === this.#service.id && !isLearner);
  }
}
