/**
 * One memory budget for all client connections of a member (docs/reference/limits.md). Each connection has an account, and
 * whatever keeps memory for a connection charges that account. The numbers are estimates.
 *
 * - Above three quarters of the limit, new requests are rejected, except on connections that hold little.
 * - Above the limit, the connection that holds most is closed. So clients that do not read cannot lock others out.
 * - A closed connection frees its memory only at the end of the event loop iteration. If these bytes fill the limit too,
 *   each large connection that grows is closed at once.
 * - Unauthenticated connections have the same rules among themselves, with a sixteenth of the limit.
 */

export const CLIENT_MEMORY_BYTES: number = 1 << 30;

const UNAUTHENTICATED_SHARE = 0.0625;
/** New requests may fill this share of a limit. The rest is for data that cannot be rejected, such as watch events. */
const ADMITTED_SHARE = 3 / 4;
/** A connection below this share of a limit may send requests even if other connections have exhausted the budget. */
const SMALL_SHARE = 1 / 64;
/** A connection with more bytes than this is not just one read of its socket. */
const LARGE_BYTES = 128 << 10;
const READ_SHARE = 0.5;
const CHUNK_OVERHEAD = 256;
/** Small chunks are allocated from shared buffers of this size. */
const SLAB_BYTES = 8 << 10;

/** The accounts that share a limit. */
class Pool {
  readonly limit: number;
  readonly open: Set<MemoryAccount> = new Set();
  openBytes = 0;
  /** Requests of closed connections that are still in flight. Closing another connection would not free these bytes. */
  closedBytes = 0;
  /** The buffers of evicted connections whose sockets have not closed yet. */
  evictedBytes = 0;

  constructor(limit: number) {
    this.limit = limit;
  }

  admits(accountBytes: number, more: number, otherBytes: number): boolean {
    const { limit, openBytes, closedBytes } = this;
    if (openBytes + closedBytes + otherBytes + more <= limit * ADMITTED_SHARE) return true;
    return accountBytes + more <= limit * SMALL_SHARE && closedBytes <= limit * (1 - ADMITTED_SHARE);
  }

  enforce(grown: MemoryAccount): void {
    if (this.evictedBytes > this.limit && grown.bytes > LARGE_BYTES) grown.evict();
    while (this.openBytes > this.limit) {
      let victim: MemoryAccount | undefined;
      for (const account of this.open) if (victim === undefined || account.bytes > victim.bytes) victim = account;
      if (victim === undefined) return;
      victim.evict();
    }
  }
}

interface Pools {
  readonly all: Pool;
  /** Connections that have never authenticated. Their limit applies only while authentication is enabled. */
  readonly unauthenticated: Pool;
  readonly isAuthEnabled: () => boolean;
  readBytes: number;
}

export class MemoryBudget {
  readonly #pools: Pools;

  constructor(limitBytes: number = CLIENT_MEMORY_BYTES, isAuthEnabled: () => boolean = () => false) {
    const unauthenticated = new Pool(limitBytes * UNAUTHENTICATED_SHARE);
    const all = new Pool(limitBytes);
    this.#pools = { all, unauthenticated, isAuthEnabled, readBytes: 0 };
  }

  /** The bytes that all connections and all reads in progress hold. */
  get bytes(): number {
    const { all, readBytes } = this.#pools;
    return all.openBytes + all.closedBytes + readBytes;
  }

  get isAuthEnabled(): boolean {
    return this.#pools.isAuthEnabled();
  }

  /** `onEvicted` must close the connection. It runs within a charge of any account, so it must call no handlers. */
  open(onEvicted: () => void): MemoryAccount {
    return new MemoryAccount(this.#pools, onEvicted);
  }

  /** Charges the partial result of a read that takes several event loop iterations. A negative number releases it. */
  holdRead(bytes: number): void {
    this.#pools.readBytes += bytes;
  }

  /** Whether reads in progress may grow. */
  get hasCapacityForReads(): boolean {
    const { all, readBytes } = this.#pools;
    return readBytes <= all.limit * READ_SHARE && this.bytes <= all.limit * ADMITTED_SHARE;
  }
}

/** The memory of one connection. */
export class MemoryAccount {
  readonly #pools: Pools;
  /** Undefined after `close`. It keeps the socket, and requests in flight keep this account. */
  #onEvicted: (() => void) | undefined;
  #bufferedBytes = 0;
  #heldBytes = 0;
  /** The buffers that an evicted connection keeps until `close`. */
  #evictedBytes = 0;
  #hasAuthenticated = false;
  #isClosed = false;
  /** Like `buffer`, for requests that have not arrived completely. `bytes` is their total. */
  readonly incomplete: { bytes: number; buffer(bytes: number): void } = {
    bytes: 0,
    buffer: (bytes) => {
      this.incomplete.bytes += bytes;
      this.buffer(bytes);
    },
  };

  constructor(pools: Pools, onEvicted: () => void) {
    this.#pools = pools;
    this.#onEvicted = onEvicted;
    pools.all.open.add(this);
    pools.unauthenticated.open.add(this);
  }

  get bytes(): number {
    return this.#bufferedBytes + this.#heldBytes;
  }

  get isClosed(): boolean {
    return this.#isClosed;
  }

  /** Authentication is enabled, and this connection has not authenticated yet. */
  get isUnauthenticated(): boolean {
    return !this.#hasAuthenticated && this.#pools.isAuthEnabled();
  }

  /** The memory overhead of a chunk that is queued for sending. An attacker can make each chunk retain a whole slab. */
  get chunkOverhead(): number {
    return this.isUnauthenticated ? SLAB_BYTES : CHUNK_OVERHEAD;
  }

  /** Marks this connection as authenticated. */
  authenticate(): void {
    if (this.#hasAuthenticated || this.#isClosed) return;
    this.#hasAuthenticated = true;
    const { unauthenticated } = this.#pools;
    unauthenticated.open.delete(this);
    unauthenticated.openBytes -= this.bytes;
  }

  /** Whether to accept a request, or the response to a read, of this size. */
  hasCapacity(bytes: number): boolean {
    const { all, unauthenticated, readBytes } = this.#pools;
    if (this.#isClosed || !all.admits(this.bytes, bytes, readBytes)) return false;
    return !this.isUnauthenticated || unauthenticated.admits(this.bytes, bytes, 0);
  }

  /** Charges memory that is freed when the connection closes. A negative number releases it earlier. */
  buffer(bytes: number): void {
    if (this.#isClosed) return;
    this.#bufferedBytes += bytes;
    this.#charge(bytes);
  }

  /** Charges work that may outlive the connection. The caller must release it, with a negative number. */
  hold(bytes: number): void {
    this.#heldBytes += bytes;
    this.#charge(bytes);
  }

  /** Call this when the socket has closed, also after an eviction. */
  close(): void {
    for (const pool of this.#ownPools) pool.evictedBytes -= this.#evictedBytes;
    this.#evictedBytes = 0;
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#onEvicted = undefined;
    for (const pool of this.#ownPools) {
      pool.open.delete(this);
      pool.openBytes -= this.bytes;
      pool.closedBytes += this.#heldBytes;
    }
    this.#bufferedBytes = 0;
  }

  evict(): void {
    const [onEvicted, bytes] = [this.#onEvicted, this.#bufferedBytes];
    if (onEvicted === undefined) return;
    this.close();
    this.#evictedBytes = bytes;
    for (const pool of this.#ownPools) pool.evictedBytes += bytes;
    onEvicted();
  }

  get #ownPools(): readonly Pool[] {
    const { all, unauthenticated } = this.#pools;
    return this.#hasAuthenticated ? [all] : [all, unauthenticated];
  }

  #charge(bytes: number): void {
    const { all, unauthenticated } = this.#pools;
    if (this.#isClosed) {
      all.closedBytes += bytes;
      if (!this.#hasAuthenticated) unauthenticated.closedBytes += bytes;
      return;
    }
    all.openBytes += bytes;
    if (!this.#hasAuthenticated) unauthenticated.openBytes += bytes;
    if (bytes <= 0) return;
    if (this.isUnauthenticated) unauthenticated.enforce(this);
    all.enforce(this);
  }
}

/** Charges an account for a buffer whose owner knows its size, but not each change of it. */
export class BufferGauge {
  readonly #account: MemoryAccount;
  #bytes = 0;
  /** The overhead of the writes since the buffer was last empty. */
  #overhead = 0;

  constructor(account: MemoryAccount) {
    this.#account = account;
  }

  set(bytes: number): void {
    const change = bytes - this.#bytes;
    this.#bytes = bytes;
    if (change !== 0) this.#account.buffer(change);
  }

  /** For the buffer of a socket: call this after a write, with the buffered bytes before and after it. */
  wrote(before: number, after: number, overhead: number = this.#account.chunkOverhead): void {
    this.#overhead = before === 0 ? 0 : this.#overhead + overhead;
    this.set(after + this.#overhead);
  }
}

/** For a connection that has no budget: to another member, within the process, or in the simulator. */
export function unlimitedAccount(): MemoryAccount {
  return new MemoryBudget(Infinity).open(() => {});
}
