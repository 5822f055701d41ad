/** The markers and backups in a target. The target may fail or hang, so each call here ends in a bounded time. */
import { unlessAborted } from "../base/abort.ts";
import { concatBytes, decodeUtf8, encodeUtf8, toHex } from "../base/bytes.ts";
import { badConfig, messageOf, StoreError } from "../base/errors.ts";
import type { BackupTarget } from "../platform/backup-target.ts";
import { pauseAwareTimeout } from "../platform/clock.ts";
import type { World } from "../platform/world.ts";
import {
  BACKUPS,
  decodeMarker,
  encodeMarker,
  MARKERS,
  type Marker,
  nameOf,
  newestFirst,
  type Position,
  positionOf,
} from "./names.ts";

const CALL_TIMEOUT_MS = 8_000;
/** An upload or a download fails after this long without progress. */
const STALL_TIMEOUT_MS = 60_000;
const PROBES = "probes/";
/** A probe of this age was left by a killed process. To delete one that is in use would make the target look unsafe. */
const ABANDONED_MS = 3_600_000;
const WRITE_PROBE = "writable";
/** A larger text reads as an empty one, which is malformed. */
const TEXT_BYTES_MAX = 1 << 20;

/** All that a target holds, except for older markers. */
export interface Contents {
  readonly marker: Marker | undefined;
  /** Newest first. */
  readonly backups: readonly Position[];
}

/** Each method throws `UNAVAILABLE` if the target fails, and `CANCELLED` after `abort`. */
export class Catalog {
  readonly #world: Pick<World, "clock" | "random">;
  readonly #target: BackupTarget;
  readonly #calls = new Set<AbortController>();
  /** The newest marker, as of the last read. */
  #newest: Marker | undefined;
  /** Set once a probe has passed. Resolves when its objects are removed. */
  #probed: Promise<void> | undefined;

  constructor(world: Pick<World, "clock" | "random">, target: BackupTarget) {
    this.#world = world;
    this.#target = target;
  }

  /** Ends the calls in flight. Later calls work again. */
  abort(): void {
    for (const call of this.#calls) call.abort(new StoreError("CANCELLED"));
  }

  /**
   * Each start of the cluster leaves a marker, so a list of all markers may take seconds. The newest backup names a recent
   * one, and later ones follow without a gap. With `listsMarkers`, this also finds a marker beyond a gap.
   */
  async contents(listsMarkers: boolean = false): Promise<Contents> {
    const backups = await this.backups();
    // Second, so that no backup is of a later generation than the marker.
    const recent = Math.max(this.#newest?.generation ?? 0, backups[0]?.generation ?? 0);
    let marker = listsMarkers ? undefined : await this.#newestMarkerFrom(recent);
    if (marker === undefined) {
      const names = await this.#call(STALL_TIMEOUT_MS, (signal) => this.#target.list(MARKERS, signal));
      const numbers = names.map((name) => Number(name.slice(MARKERS.length))).filter(Number.isSafeInteger);
      marker = await this.#newestMarkerFrom(numbers.reduce((a, b) => Math.max(a, b), 0));
    }
    return { marker, backups };
  }

  /** Like `contents`, but one request: it looks only for the successor of the last known marker, and has no backups. */
  async markerOnly(): Promise<Contents> {
    const known = this.#newest;
    if (known === undefined || (await this.#marker(known.generation + 1)) !== undefined) return this.contents();
    return { marker: known, backups: [] };
  }

  /** Undefined if this generation has no marker. */
  async #newestMarkerFrom(generation: number): Promise<Marker | undefined> {
    let newest = generation === 0 ? undefined : await this.#marker(generation);
    for (let next = newest; next !== undefined; next = await this.#marker(next.generation + 1)) newest = next;
    this.#newest = newest;
    return newest;
  }

  /**
   * Creates the marker unless its generation has one, and returns the stored one. So a retry after a lost response still
   * says who has won. Throws `BAD_CONFIG` if the target has no safe create-if-absent.
   */
  async claim(marker: Marker): Promise<Marker> {
    await this.probe();
    const created = this.#create(MARKERS + marker.generation, encodeMarker(marker));
    const [stored] = await Promise.all([created, this.#probed]);
    return decodeMarker(stored, marker.generation);
  }

  /** The first step of `claim`, which changes no marker. It does nothing once it has passed. */
  async probe(): Promise<void> {
    this.#probed ??= this.#removeProbes(await this.#probe());
  }

  /**
   * Tests create-if-absent on a new object, and returns the probes to remove. Each start after a clean stop waits for
   * these four round trips.
   */
  async #probe(): Promise<readonly string[]> {
    const { clock, random } = this.#world;
    const now = Math.round(clock.wallNow());
    const name = `${PROBES}${now}-${toHex(random.bytes(8))}`;
    // The second call only opens a second connection. Otherwise its handshake would keep the creations from overlapping.
    const [probes] = await Promise.all([this.#list(PROBES), this.#text(name)]);
    const abandoned = probes.filter((each) => now - Number.parseInt(each.slice(PROBES.length), 10) > ABANDONED_MS);
    const litter = [name, ...abandoned];
    try {
      const winners = await this.#createTwice(name);
      const stored = await this.#create(name, "late");
      if (stored === "late") throw badConfig("the backup target is unsafe: it ignores create-if-absent");
      if (winners > 1) throw badConfig("the backup target is unsafe: its create-if-absent is not atomic");
      return litter;
    } catch (error) {
      if (!StoreError.is(error, "CANCELLED")) await this.#removeProbes(litter);
      throw error;
    }
  }

  /**
   * Returns how many of two overlapping calls say that they have created the object. It exists afterwards. With more calls,
   * SeaweedFS would often make one of them wait for two seconds.
   */
  async #createTwice(name: string): Promise<number> {
    const create = (text: string): Promise<boolean> =>
      this.#call(CALL_TIMEOUT_MS, (signal) => this.#target.create(name, encodeUtf8(text), signal));
    const responses: boolean[] = [];
    for (const result of await Promise.allSettled([create("one"), create("two")])) {
      if (result.status === "fulfilled") responses.push(result.value);
      else if (!StoreError.is(result.reason, "UNAVAILABLE")) throw result.reason;
    }
    // A safe store may reject calls because they overlap, as S3 does with status 409. Only a lone call shows an outage.
    if (responses.length === 0) await create("alone");
    return responses.filter((isCreated) => isCreated === true).length;
  }

  /** Never throws, because a later probe removes what is left. */
  async #removeProbes(names: readonly string[]): Promise<void> {
    try {
      for (const name of names) await this.#call(CALL_TIMEOUT_MS, (signal) => this.#target.delete(name, signal));
    } catch {}
  }

  /** A target that is full or read-only still responds to reads. */
  requireWritable(): Promise<void> {
    return this.putText(WRITE_PROBE, "yes\n");
  }

  /** Newest first. */
  async backups(): Promise<readonly Position[]> {
    const backups = (await this.#list(BACKUPS)).flatMap((name) => positionOf(name) ?? []);
    return backups.sort((a, b) => newestFirst(a, b) || b.time - a.time);
  }

  upload(backup: Position, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    return this.#call(STALL_TIMEOUT_MS, (signal, progress) => {
      async function* watched(): AsyncGenerator<Uint8Array, void, undefined> {
        for await (const chunk of chunks) {
          signal.throwIfAborted();
          progress();
          yield chunk;
        }
      }
      return this.#target.put(nameOf(backup), watched(), signal);
    });
  }

  async *read(backup: Position): AsyncGenerator<Uint8Array, void, undefined> {
    if (!(yield* this.#read(nameOf(backup), STALL_TIMEOUT_MS))) throw targetFailed(`${nameOf(backup)} is missing`);
  }

  delete(backup: Position): Promise<void> {
    return this.#call(CALL_TIMEOUT_MS, (signal) => this.#target.delete(nameOf(backup), signal));
  }

  #list(prefix: string): Promise<readonly string[]> {
    return this.#call(CALL_TIMEOUT_MS, (signal) => this.#target.list(prefix, signal));
  }

  async #marker(generation: number): Promise<Marker | undefined> {
    const text = await this.#text(MARKERS + generation);
    return text === undefined ? undefined : decodeMarker(text, generation);
  }

  /** The text of a small object. Undefined if there is none. */
  text(name: string): Promise<string | undefined> {
    return this.#text(name);
  }

  /** Create-if-absent. Returns the stored text. */
  createText(name: string, text: string): Promise<string> {
    return this.#create(name, text);
  }

  putText(name: string, text: string): Promise<void> {
    async function* content(): AsyncGenerator<Uint8Array, void, undefined> {
      yield encodeUtf8(text);
    }
    return this.#call(CALL_TIMEOUT_MS, (signal) => this.#target.put(name, content(), signal));
  }

  deleteText(name: string): Promise<void> {
    return this.#call(CALL_TIMEOUT_MS, (signal) => this.#target.delete(name, signal));
  }

  /** Returns the stored text. */
  async #create(name: string, text: string): Promise<string> {
    await this.#call(CALL_TIMEOUT_MS, (signal) => this.#target.create(name, encodeUtf8(text), signal));
    const stored = await this.#text(name);
    if (stored === undefined) throw targetFailed(`${name} is missing after it was created`);
    return stored;
  }

  async #text(name: string): Promise<string | undefined> {
    const chunks: Uint8Array[] = [];
    const reading = this.#read(name, CALL_TIMEOUT_MS);
    for (let bytes = 0; bytes <= TEXT_BYTES_MAX; ) {
      const { done, value } = await reading.next();
      if (done === true) return value ? decodeUtf8(concatBytes(chunks)) : undefined;
      chunks.push(value);
      bytes += value.length;
    }
    await reading.return(true);
    return "";
  }

  /** Returns whether the object exists. */
  async *#read(name: string, timeoutMs: number): AsyncGenerator<Uint8Array, boolean, undefined> {
    const call = new AbortController();
    let chunks: AsyncIterator<Uint8Array> | undefined;
    this.#calls.add(call);
    try {
      const found = await this.#within(call, timeoutMs, (signal) => this.#target.get(name, signal));
      chunks = found?.[Symbol.asyncIterator]();
      while (chunks !== undefined) {
        const next = await this.#within(call, timeoutMs, () => chunks!.next());
        if (next.done === true) return true;
        yield next.value;
      }
      return false;
    } finally {
      this.#calls.delete(call);
      chunks?.return?.().catch(() => {});
    }
  }

  #call<T>(timeoutMs: number, work: Work<T>): Promise<T> {
    const call = new AbortController();
    this.#calls.add(call);
    return this.#within(call, timeoutMs, work).finally(() => this.#calls.delete(call));
  }

  async #within<T>(call: AbortController, timeoutMs: number, work: Work<T>): Promise<T> {
    const { signal } = call;
    const timeOut = (): void => call.abort(targetFailed(`no response within ${timeoutMs} ms`));
    let timer = pauseAwareTimeout(this.#world.clock, timeoutMs, timeOut);
    const progress = (): void => {
      timer.cancel();
      timer = pauseAwareTimeout(this.#world.clock, timeoutMs, timeOut);
    };
    try {
      signal.throwIfAborted();
      return await unlessAborted(work(signal, progress), signal, () => signal.reason);
    } catch (error) {
      // Without the cause, whose fields may have credentials.
      const failure = StoreError.is(error) ? error : targetFailed(messageOf(error));
      call.abort(failure);
      throw failure;
    } finally {
      timer.cancel();
    }
  }
}

/** `progress` restarts the timeout. */
type Work<T> = (signal: AbortSignal, progress: () => void) => Promise<T>;

function targetFailed(why: string): StoreError {
  return new StoreError("UNAVAILABLE", { message: `quorate: the backup target has failed: ${why}` });
}

export function isEmpty({ marker, backups }: Contents): boolean {
  return marker === undefined && backups.length === 0;
}
