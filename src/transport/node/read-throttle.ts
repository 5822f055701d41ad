/**
 * Throttles unauthenticated sockets: reads them in small pieces, round robin, and for at most a quarter of the time.
 * Otherwise Node.js would handle up to 2 MiB from each socket in one iteration of the event loop. The round robin is by
 * address, so that a flood over many sockets does not delay the authentication of other machines. Known addresses
 * have their own round robin, with half of the time. Otherwise they would wait for each address of a flood, and time out.
 *
 * The backlog of a throttled socket waits in the operating system's receive buffer, which grows with the bytes that were
 * read from it (TCP autotuning). Node.js can neither measure nor limit that buffer. A limit for the rate would not bound
 * it, because the caller controls the round-trip time. So only a few sockets that have received much may have a backlog.
 */
import type { Duplex } from "node:stream";
import type { Clock, Timer } from "../../platform/clock.ts";
import { nextTick } from "../../platform/node/real-time.ts";

const PIECE_BYTES = 2_048;
/** After this many milliseconds of work, the throttle rests, so that its work stays within its share of the time. */
const SLICE_MS = 2;
const TIME_SHARE = 0.25;
/** A pause of the whole process must not look like work. So a slice or a piece counts as at most this long. */
const WORK_MS_MAX = 50 * SLICE_MS;
/**
 * Until a socket has sent this much, it does not queue behind floods. That is enough for authentication or a health
 * check.
 */
const SHORT_BYTES = 4_096;
/**
 * With this high-water mark, a socket that waits for its turn buffers only one read. The mark counts bytes, but each
 * chunk takes about 200 more, and a caller can send each byte as a chunk.
 */
const ONE_CHUNK = 1;
/** Until a socket has received this much, its receive buffer stays near its initial size. */
export const AUTOTUNING_BYTES: number = 32 << 10;
/** A TLS handshake and a token fit into this. So a large first request authenticates before its backlog counts. */
const LOGIN_BYTES = 64 << 10;
/** The maximum number of sockets that have a backlog, and whose receive buffer may have grown. */
const BACKLOGS_MAX = 8;
/** A throttled socket buffers one chunk. That depends on the internals of Node.js, so a socket with much more is closed. */
const BUFFERED_BYTES_MAX = 1 << 20;

type Source = Pick<
  Duplex,
  "on" | "off" | "removeAllListeners" | "read" | "readableLength" | "readableHighWaterMark" | "destroy" | "destroyed"
> & {
  /** Node's HTTP server sets this while pipelined responses are not read. It throws if it gets more data then. */
  readonly _paused?: boolean;
  readonly bytesRead?: number;
  readonly _readableState?: { highWaterMark: number };
};

/** While it is full, its socket is not read. The socket must emit "readable" afterwards. */
interface Consumer {
  readonly isFull: boolean;
}

interface Throttled {
  readonly socket: Source;
  readonly address: string;
  readonly round: Round;
  readonly onReadable: () => void;
  readonly consumer: Consumer | undefined;
  /** The socket's own value, for when it is no longer throttled. */
  readonly highWaterMark: number;
  readBytes: number;
  /** What the socket had passed on before it was throttled. */
  readonly earlierBytes: number;
  /** It had received more than `AUTOTUNING_BYTES` at the last tick. */
  hasGrown: boolean;
}

const receivedBytesOf = ({ socket, earlierBytes }: Throttled): number => (socket.bytesRead ?? 0) - earlierBytes;

/** The sockets of one address that have data. The two queues alternate. */
interface Queues {
  readonly short: Set<Throttled>;
  readonly long: Set<Throttled>;
  isShortNext: boolean;
}

/** By address, in round-robin order. */
type Round = Map<string, Queues>;

function takeNext(round: Round): Throttled | undefined {
  for (const [address, queues] of round) {
    round.delete(address);
    const isShort = queues.long.size === 0 || (queues.isShortNext && queues.short.size > 0);
    queues.isShortNext = !isShort;
    const queue = isShort ? queues.short : queues.long;
    const [throttled] = queue;
    if (throttled === undefined) continue;
    queue.delete(throttled);
    round.set(address, queues);
    return throttled;
  }
  return undefined;
}

/** Node.js has no public way to change the mark of an open socket. */
function setHighWaterMark({ _readableState: state }: Source, bytes: number): void {
  if (state !== undefined) state.highWaterMark = bytes;
}

export class ReadThrottle {
  readonly #clock: Clock;
  readonly #isExempt: (socket: Source) => boolean;
  readonly #isKnown: (address: string) => boolean;
  readonly #restFactor: number;
  readonly #sockets = new Map<Source, Throttled>();
  readonly #known: Round = new Map();
  readonly #others: Round = new Map();
  /** The sockets that count towards `BACKLOGS_MAX`, oldest first. Some may have been read since. */
  readonly #backlogs = new Set<Throttled>();
  /** How much more time the others have had than the known addresses, since both have been waiting. */
  #owedMs = 0;
  #workedMs = 0;
  #isScheduled = false;
  #rest: Timer | undefined;

  /** A socket for which `isExempt` has become true is read at full speed again. */
  constructor(
    clock: Clock,
    isExempt: (socket: object) => boolean,
    isKnown: (address: string) => boolean = () => false,
    timeShare: number = TIME_SHARE,
  ) {
    this.#restFactor = 1 / timeShare - 1;
    this.#clock = clock;
    this.#isExempt = isExempt;
    this.#isKnown = isKnown;
  }

  /** While a stream has a listener for "readable", it emits "data" only when `read` is called. */
  add(socket: Source, address: string, consumer?: Consumer): void {
    if (this.#sockets.has(socket)) return;
    const throttled: Throttled = {
      socket,
      address,
      round: this.#isKnown(address) ? this.#known : this.#others,
      consumer,
      onReadable: () => this.#enqueue(throttled),
      highWaterMark: socket.readableHighWaterMark,
      readBytes: 0,
      earlierBytes: (socket.bytesRead ?? 0) - socket.readableLength,
      hasGrown: false,
    };
    setHighWaterMark(socket, ONE_CHUNK);
    this.#sockets.set(socket, throttled);
    socket.on("readable", throttled.onReadable);
    this.#enqueue(throttled);
  }

  delete(socket: Source): void {
    const throttled = this.#sockets.get(socket);
    if (throttled === undefined) return;
    this.#sockets.delete(socket);
    this.#backlogs.delete(throttled);
    const queues = throttled.round.get(throttled.address);
    queues?.short.delete(throttled);
    queues?.long.delete(throttled);
    setHighWaterMark(socket, throttled.highWaterMark);
    socket.off("readable", throttled.onReadable);
    // Drop what was not read. The WebSocket library would handle all of it at once when the socket closes.
    if (socket.destroyed) socket.removeAllListeners("data").read(socket.readableLength);
  }

  /** Call this every second. During a flood, a socket can have a backlog for long before `LOGIN_BYTES` are read. */
  tick(): void {
    for (const throttled of this.#sockets.values()) {
      if (throttled.hasGrown) this.#countBacklog(throttled);
      throttled.hasGrown = receivedBytesOf(throttled) > AUTOTUNING_BYTES;
    }
  }

  close(): void {
    this.#rest?.cancel();
  }

  /** Above the limit, closes the socket with the oldest backlog of the address that has most. */
  #countBacklog(throttled: Throttled): void {
    if (throttled.socket.readableLength === 0 || this.#backlogs.add(throttled).size <= BACKLOGS_MAX) return;
    for (const each of this.#backlogs) {
      const { socket } = each;
      if (socket.readableLength === 0 || socket.destroyed || this.#isExempt(socket)) this.#backlogs.delete(each);
    }
    if (this.#backlogs.size <= BACKLOGS_MAX) return;
    const all = [...this.#backlogs];
    const shares = all.map(({ address }) => all.filter((other) => other.address === address).length);
    const victim = all[shares.indexOf(Math.max(...shares))]!;
    this.#backlogs.delete(victim);
    victim.socket.destroy();
  }

  #enqueue(throttled: Throttled): void {
    if (throttled.socket.readableLength > BUFFERED_BYTES_MAX && !this.#isExempt(throttled.socket)) {
      throttled.socket.destroy();
      return;
    }
    if (receivedBytesOf(throttled) - throttled.socket.readableLength > LOGIN_BYTES) this.#countBacklog(throttled);
    const isShort = throttled.readBytes + throttled.socket.readableLength <= SHORT_BYTES;
    const queues = throttled.round.get(throttled.address) ?? { short: new Set(), long: new Set(), isShortNext: true };
    throttled.round.set(throttled.address, queues);
    if (!queues.short.has(throttled)) (isShort ? queues.short : queues.long).add(throttled);
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    this.#clock.defer(this.#run);
  }

  readonly #run = (): void => void this.#work();

  async #work(): Promise<void> {
    const startedAt = this.#clock.now() - this.#workedMs;
    while (this.#workedMs < SLICE_MS) {
      const throttled = this.#next();
      if (throttled === undefined) {
        this.#isScheduled = false;
        return;
      }
      this.#read(throttled);
      // Measure the work that the piece has deferred too. An HTTP/1.1 request is decoded only in a later tick. The first
      // wait ends after all ticks, and the second one after all promise reactions.
      await new Promise<void>((resolve) => nextTick(resolve));
      await new Promise<void>((resolve) => nextTick(resolve));
      const workedMs = this.#clock.now() - startedAt;
      const pieceMs = Math.min(workedMs - this.#workedMs, WORK_MS_MAX);
      this.#owedMs += throttled.round === this.#known ? -pieceMs : pieceMs;
      this.#workedMs = workedMs;
    }
    this.#rest = this.#clock.after(this.#restFactor * Math.min(this.#workedMs, WORK_MS_MAX), this.#run);
    this.#workedMs = 0;
  }

  #next(): Throttled | undefined {
    const isKnownNext = this.#owedMs >= 0;
    const throttled = takeNext(isKnownNext ? this.#known : this.#others);
    if (throttled !== undefined) return throttled;
    this.#owedMs = 0;
    return takeNext(isKnownNext ? this.#others : this.#known);
  }

  #read(throttled: Throttled): void {
    const { socket } = throttled;
    if (socket._paused === true && socket.readableLength > 0) socket.destroy();
    if (socket.destroyed) return;
    if (throttled.consumer?.isFull === true) {
      // The consumer may be full at each turn, which must not keep an exempt socket throttled.
      if (this.#isExempt(socket)) this.delete(socket);
      return;
    }
    const bytes = Math.min(socket.readableLength, PIECE_BYTES);
    throttled.readBytes += bytes;
    // Only a read without a size notices the end of the stream.
    socket.read(bytes < socket.readableLength ? bytes : undefined);
    // A read raises the mark to its size.
    if (this.#sockets.has(socket)) setHighWaterMark(socket, ONE_CHUNK);
    if (this.#isExempt(socket)) this.delete(socket);
    else if (socket.readableLength > 0 && this.#sockets.has(socket)) this.#enqueue(throttled);
  }
}
