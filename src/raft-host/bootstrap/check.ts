/** The bootstrap check of a member without data: does the network I/O for `FirstStart`, which makes the decisions. */
import { StoreError } from "../../base/errors.ts";
import { type ClusterId, NO_CLUSTER } from "../../base/ids.ts";
import type { Clock } from "../../platform/clock.ts";
import { decodeResponse, encodeResponse } from "../../protocol/codec.ts";
import type { Member, ResponseHeader } from "../../protocol/key-value.ts";
import type { Connection } from "../../transport/network.ts";
import { errorFromCloseReason } from "../../transport/peer/handshake.ts";
import { PeerMesh } from "../../transport/peer/peers.ts";
import type { RaftHostOptions, RaftHostWorld } from "../options.ts";
import { FirstStart, type FirstStartStep } from "./check-rules.ts";
import { decodeHello, encodeHello, mayServeUnconfirmed } from "./hello.ts";
import { type InitialState, initialStateOf } from "./initial-state.ts";

/** How long `serveMemberList` waits for a linearizable read that confirms its member list. */
const CONFIRM_TIMEOUT_MS = 2_000;
/** How often this member logs which members have not responded. */
const REPORT_INTERVAL_MS = 5_000;
const LINGER_MS = 50;

/**
 * Returns the initial state of a member without data. First waits until all other members have confirmed that they
 * never saw it with data. The wait has no timeout, unless `skipWaitForPeers` is set. `aborted` cancels it.
 *
 * Throws `MEMBER_DATA_LOST`, `MEMBER_REMOVED`, `BAD_CONFIG` if the member is not in the cluster's list, or the error
 * with which another member rejects it.
 */
export async function checkBootstrap(
  world: RaftHostWorld,
  options: RaftHostOptions,
  peerUrl: string | undefined,
  aborted: Promise<void>,
): Promise<InitialState> {
  let initial = initialStateOf(world, options, peerUrl);
  while (initial.peersToCheck.length > 0) {
    const end = await new BootstrapCheck(world, options, initial, peerUrl).wait(aborted);
    initial = end.initial;
    if (end.kind === "begin") break;
  }
  return initial;
}

type FinalStep = Extract<FirstStartStep, { readonly initial: InitialState }>;

class BootstrapCheck {
  readonly #world: RaftHostWorld;
  readonly #initial: InitialState;
  readonly #start: FirstStart;
  readonly #mesh: PeerMesh;
  readonly #isListening: boolean;
  readonly #skipsWaitForPeers: boolean;
  readonly #settled = Promise.withResolvers<FinalStep>();

  constructor(world: RaftHostWorld, options: RaftHostOptions, initial: InitialState, peerUrl: string | undefined) {
    const { name, bootstrap, secret, listenPeerUrl: listenUrl, allowedOrigins = [] } = options;
    this.#world = world;
    this.#initial = initial;
    this.#start = new FirstStart(name, peerUrl, initial);
    this.#isListening = listenUrl !== undefined;
    this.#skipsWaitForPeers = bootstrap.kind !== "alone" && bootstrap.skipWaitForPeers === true;
    this.#mesh = new PeerMesh({
      ...world,
      allowedOrigins,
      self: { id: initial.memberId, clusterId: initial.clusterId, incarnation: 0 },
      secret,
      listenUrl,
      advertiseUrl: options.advertisePeerUrl,
      maxFrameBytes: 1 << 20,
      hello: () => encodeHello({ holdsData: false, seenMembers: [], clusterId: NO_CLUSTER }),
      // A member that was added later, and that has data, may have seen this one with data.
      onUnknown: ({ id, incarnation }) => {
        if (incarnation > 0) this.#mesh.setPeers([...initial.peersToCheck, { id, urls: [] }]);
      },
      onHello: async (peer, bytes) => this.#start.onHello(peer, decodeHello(bytes)),
      onMessage: () => {},
      onUp: (peer) => this.#execute(this.#start.connected(peer)),
      onDown: () => {},
      onRoundTrip: () => {},
      onStream: (_from, connection) => connection.close("waiting"),
      onRejected: (url, rejection) => this.#execute(this.#start.onRejected(url, rejection)),
    });
  }

  async wait(aborted: Promise<void>): Promise<FinalStep> {
    const { clock, log } = this.#world;
    const report = clock.every(REPORT_INTERVAL_MS, () => {
      const { waitingFor } = this.#start;
      log.warn(
        { waitingFor },
        "this member is new: it waits until every other member has responded once (docs/operations/troubleshooting.md#a-new-member-waits-for-a-lost-one)",
      );
      this.#execute(this.#skipsWaitForPeers ? this.#start.skipWait() : this.#start.recheck());
    });
    try {
      if (this.#isListening) await this.#mesh.listen();
      this.#mesh.setPeers(this.#initial.peersToCheck);
      const stopped = aborted.then(() => {
        throw new StoreError("STOPPED", { message: "quorate: stopped while waiting for the other members" });
      });
      return await Promise.race([this.#settled.promise, stopped]);
    } finally {
      report.cancel();
      await this.#mesh.close();
    }
  }

  #execute(step: FirstStartStep): void {
    switch (step.kind) {
      case "wait":
        break;
      case "query":
        void this.#requestMembers(step.url);
        break;
      case "fail":
        this.#settled.reject(step.error);
        break;
      default:
        // A peer may still wait for this member's response. So keep the connections open until that response is sent.
        this.#world.clock.after(LINGER_MS, () => {
          if (step.kind === "checkAgain" || this.#start.mayStart) this.#settled.resolve(step);
        });
    }
  }

  async #requestMembers(url: string): Promise<void> {
    const step = await requestMemberList(this.#mesh, url, this.#world.clock).then(
      ({ clusterId, members }) => this.#start.onMemberList(clusterId, members),
      (error) =>
        this.#start.onMemberListError(StoreError.is(error) ? error : new StoreError("INTERNAL", { cause: error })),
    );
    this.#execute(step);
  }
}

interface MemberList {
  readonly clusterId: ClusterId;
  readonly members: readonly Member[];
}

/** Any other frame, such as a duplicate from the handshake, counts as a lost connection. So the query is retried. */
function decodeMemberList(frame: Uint8Array): MemberList {
  try {
    const { header, result } = decodeResponse(frame);
    if (result.kind !== "members") throw new RangeError("member list expected");
    return { clusterId: header.clusterId, members: result.members };
  } catch (cause) {
    throw new StoreError("CONNECTION_LOST", { message: "quorate: a peer sent a malformed member list", cause });
  }
}

async function requestMemberList(mesh: PeerMesh, url: string, clock: Clock): Promise<MemberList> {
  const connection = await mesh.openQuery(url);
  const response = Promise.withResolvers<Uint8Array>();
  connection.onFrame = (frame) => response.resolve(frame.slice());
  connection.onClose = (reason) => response.reject(errorFromCloseReason(reason));
  const timer = clock.after(2 * CONFIRM_TIMEOUT_MS, () => response.reject(new StoreError("TIMEOUT")));
  try {
    return decodeMemberList(await response.promise);
  } finally {
    timer.cancel();
    connection.close("done");
  }
}

/** Responds to `requestMemberList` with this member's member list. */
export async function serveMemberList(
  connection: Connection,
  cluster: {
    readonly clock: Clock;
    readonly linearizable: (deadline: number) => Promise<void>;
    readonly members: () => readonly Member[];
    readonly header: () => ResponseHeader;
  },
): Promise<void> {
  const { clock, linearizable, members, header } = cluster;
  const isConfirmed = await linearizable(clock.now() + CONFIRM_TIMEOUT_MS).then(
    () => true,
    () => false,
  );
  if (!isConfirmed && !mayServeUnconfirmed(members())) {
    connection.close("UNAVAILABLE: there is no leader");
    return;
  }
  connection.send(encodeResponse({ header: header(), result: { kind: "members", members: members() } }));
}
