/** What the open files and databases of the in-memory disk (memory-disk.ts) have in common. */
import { StoreError } from "../base/errors.ts";

/** The result of every call of a crashed process. */
export const never: Promise<never> = new Promise(() => {});

export interface ChangeSteps {
  readonly check?: () => void;
  readonly makeVisible: () => void;
  /** `whole`: the call has completed. False if the power loss came before its completion, or before a sync. */
  readonly keep: (whole: boolean, part: number) => void;
  readonly tearable?: boolean;
}

/** The part of `MemoryDisk` that its handles use. */
interface HandleHost<I> {
  readonly processEpoch: number;
  sequence: number;
  readonly isSettled: boolean;
  sync(item: I): void;
  read<T>(run: () => T): Promise<T>;
  change(
    what: string,
    path: string,
    level: "write" | "sync",
    bytes: number,
    steps: ChangeSteps,
    item: { busyUntil: number },
  ): Promise<void>;
}

/** An open database or file. The handle dies with its process. */
export abstract class OpenItem<I extends { busyUntil: number }> {
  protected readonly host: HandleHost<I>;
  protected readonly path: string;
  protected readonly item: I;
  protected readonly processEpoch: number;
  protected isClosed = false;

  constructor(host: HandleHost<I>, path: string, item: I) {
    this.host = host;
    this.path = path;
    this.item = item;
    this.processEpoch = host.processEpoch;
  }

  close(): Promise<void> {
    return this.runRead(() => {
      this.isClosed = true;
    });
  }

  protected get isDead(): boolean {
    return this.processEpoch !== this.host.processEpoch;
  }

  protected closedError(): StoreError {
    return new StoreError("DISK_FAILED", {
      message: `quorate: ${this.path} is closed`,
      details: { path: this.path, reason: "failed" },
    });
  }

  protected runRead<T>(step: () => T): Promise<T> {
    return this.isDead ? never : this.host.read(step);
  }

  protected change(what: string, level: "write" | "sync", bytes: number, steps: ChangeSteps): Promise<void> {
    if (this.isDead) return never;
    if (this.isClosed) return Promise.reject(this.closedError());
    return this.host.change(what, this.path, level, bytes, steps, this.item);
  }
}
