import type { Edit } from "../../support/mutate.ts";
import { DIALLED_ADDRESS, type Mutant, PLAIN, pilot, reads, sim, standby } from "../mutant.ts";

const sharedWindow = (id: string, what: string, edit: Edit, name: string): Mutant => ({
  id: `e-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: "test/unit/transport/shared-window.test.ts", name },
});
const KV_LOSSY = sim(10, { ...PLAIN, faults: ["loss", "duplication", "reordering", "slow links", "kill"] });

export const TRANSPORT_MUTANTS: readonly Mutant[] = [
  pilot(
    "redials-late",
    "the peers dial an empty first member only after it has begun to serve",
    { in: "PeerMesh.#scheduleRetry", find: "Math.max(most, OVERDUE_MS)", replace: "3_000" },
    "stops before it serves",
    "second-cluster",
  ),
  {
    id: "t-repeated-frames",
    what: "frames between members that the network duplicates are delivered twice",
    edits: [
      {
        in: "PeerMesh.#receiver",
        find: "link.received.isFirst(number)",
        replace: "link.received.isFirst(number) || true",
      },
    ],
    probe: KV_LOSSY,
  },
  {
    id: "ws-length",
    what: "a frame of 126 bytes gets the short form of the length",
    edits: [{ in: "withHead", find: "length < 126", replace: "length <= 126" }],
    probe: { kind: "rule", file: "test/unit/transport/websocket.test.ts", name: "frames of every length" },
  },
  reads(
    "no-window",
    "all results are queued on the port at once",
    { in: "ResultWindow.#sendNext", find: "2 * this.usedBytes >= windowBytes", replace: "false" },
    "gets one window",
    "transport/port-results",
  ),
  reads(
    "response-overtakes-parts",
    "a result is complete before its last parts are decoded",
    { in: "PortChannels.#mustWait", find: 'message[0] === "response"', replace: "false" },
    "each iteration decodes",
    "transport/long-results",
  ),
  reads(
    "undecoded-responses-pile-up",
    "any number of responses wait to be decoded in slices",
    { in: "SlicedDecoder.accepts", find: "this.#waitingBytes < UNDECODED_BYTES_MAX", replace: "true" },
    "none piles up",
    "transport/long-results",
  ),
  reads(
    "close-drops-pages",
    "a member that closes drops the rest of a write's result",
    { in: "PagedResponses.flush", find: "this.#window.flush();", replace: "" },
    "sends the rest of a write",
    "transport/long-results",
  ),
  reads(
    "frame-holds-more",
    "a frame that waits holds several times the memory that it counts",
    { in: "SocketSession.#respond", find: "2 * bytes.length < bytes.buffer.byteLength", replace: "false" },
    "in little more memory",
    "transport/client-listener",
  ),
  reads(
    "one-window",
    "a read of one key waits behind large results",
    { in: "PortListener.#sendInParts", find: "release === undefined", replace: "false" },
    "gets one window",
    "transport/port-results",
  ),
  reads(
    "unsent-is-free",
    "results that wait for the port do not count",
    { in: "PortListener.#sendInParts", find: "const size =", replace: "release?.(); const size =" },
    "count in the budget",
    "transport/port-results",
  ),
  reads(
    "abandoned-result-waits",
    "a result whose caller has given up still crosses the port",
    { in: "ResultWindow.drop", find: "this.#queue.delete(transfer);", replace: "" },
    "is dropped after",
    "transport/port-results",
  ),
  reads(
    "early-cancel-is-lost",
    "a read that was cancelled in the member still queues its result",
    { in: "PortListener.#sendInParts", find: "signal.aborted", replace: "false" },
    "sends no part",
    "transport/port-results",
  ),
  reads(
    "lock-result-waits",
    "the result of a lock's read waits behind those of the application",
    { in: "PortListener.#sendInParts", find: 'kind === "lock read"', replace: "false" },
    "a lock's read",
    "transport/port-results",
  ),
  reads(
    "fill-the-port",
    "reads take the places on the port that keep-alives need",
    { in: "PortChannel.call", find: "port.reads.hasRoom(body.length)", replace: "true" },
    "leave room",
    "transport/port-channel",
  ),
  reads(
    "lock-reads-share-places",
    "the port rejects the reads of locks with those of the application",
    { in: "kindOf", find: "isForLock === true", replace: "false" },
    "leave room",
    "transport/port-channel",
  ),
  {
    id: "dial-any-address",
    what: "a handshake is admitted at any dialled address",
    edits: [{ in: "Handshake.#checkAddress", find: "equalBytes(digest, this.#digest(url))", replace: "true" }],
    probe: { kind: "rule", file: DIALLED_ADDRESS, name: "for Raft messages and snapshot streams" },
  },
  {
    id: "unauthenticated-pings",
    what: "a port responds to all pings before the handshake is done",
    edits: [{ in: "SocketListener.#serveWebSocket", find: "limits.countPings(webSocket);", replace: "" }],
    probe: { kind: "rule", file: "test/unit/server/unauthenticated-buffers.test.ts", name: "16 pings are allowed" },
  },
  {
    id: "hpack-keeps-input",
    what: "the header decoder keeps its last input",
    edits: [{ in: "HpackDecoder.decode", find: "this.#bytes = EMPTY;", replace: "" }],
    probe: { kind: "rule", file: "test/unit/server/unauthenticated-buffers.test.ts", name: "header compression keeps" },
  },
  {
    id: "no-login-deadline",
    what: "a request in flight keeps an unauthenticated connection open for ever",
    edits: [{ in: "Admission.tick", find: "ticks === LOGIN_TICKS + LOGIN_GRACE_TICKS", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/transport/admission.test.ts", name: "ends a request that takes longer" },
  },
  {
    id: "expired-anchor",
    what: "an intermediate CA stays trusted after it has expired",
    edits: [{ in: "withTrustAnchors", find: "now < to", replace: "true" }],
    probe: { kind: "rule", file: "test/unit/transport/tls.test.ts", name: "only until it expires" },
  },
  standby(
    "keeps-connection",
    "a client behind one address stays with a replica that cannot serve",
    { in: "Http2Stream.goAway", find: "this.#owner?.close(reason);", replace: "" },
    "behind one address",
    "unit/server",
  ),
  {
    id: "http2-one-goaway",
    what: "a shutdown refuses the requests that are on their way",
    edits: [{ in: "Http2Connection.close", find: "STREAM_ID_MAX", replace: "this.#lastId" }],
    probe: { kind: "rule", file: "test/unit/transport/http2.test.ts", name: "the first GOAWAY" },
  },
  sharedWindow(
    "no-shared-window",
    "one put is copied for all watches at once",
    { in: "SharedWindow.#admits", find: "this.#left > 0 &&", replace: "" },
    "one window at a time",
  ),
  sharedWindow(
    "create-waits",
    "a new watch waits in the shared window, and misses the writes that follow it",
    { in: "WatchFlow.request", find: "this.#takesRequests", replace: "this.#writable" },
    "a new watch starts",
  ),
  sharedWindow(
    "replay-starves",
    "new events always fill the shared window before a replay gets its turn",
    { in: "SharedWindow.#admits", find: "stream.hasTurn ? this.#overdue : this.#waiting", replace: "this.#waiting" },
    "gets its turn",
  ),
  sharedWindow(
    "idle-turns-stall",
    "watches wait for ever behind others that have nothing to send",
    { in: "SharedWindow.#schedule", find: "this.#schedule();", replace: "" },
    "have closed",
  ),
];
