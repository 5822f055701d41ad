/**
 * The file with a member's `TermHistory` (docs/internals/file-format.md). It exists from the first election after a start
 * until the rollback check has passed, so that a restart during an outage of the target loses no proof.
 */
import type { TermHistory } from "../../backup/rollback.ts";
import { encodeUtf8 } from "../../base/bytes.ts";
import { messageOf } from "../../base/errors.ts";
import { type ClusterId, formatId } from "../../base/ids.ts";
import type { World } from "../../platform/world.ts";
import { readTextFile, writeTextFile } from "../../storage/text-file.ts";

export const TERM_HISTORY = "term-history";

export class TermHistoryFile {
  readonly #world: Pick<World, "disk" | "checksum" | "log">;
  readonly #peerClusterId: ClusterId;
  #mayExist = false;
  /** Resolves when all writes and removals of the file so far have ended. Never rejects. */
  settled: Promise<void> = Promise.resolve();

  constructor(world: Pick<World, "disk" | "checksum" | "log">, peerClusterId: ClusterId) {
    this.#world = world;
    this.#peerClusterId = peerClusterId;
  }

  /**
   * Reads the term history. Undefined if there is no file. A corrupt file, or one of another generation, is ignored
   * too, because it could stop a healthy cluster.
   */
  async read(): Promise<TermHistory | undefined> {
    const text = await readTextFile(this.#world.disk, TERM_HISTORY);
    this.#mayExist = text !== undefined;
    const [json = ""] = text?.split("\n") ?? [];
    return text === this.#withChecksum(json) ? JSON.parse(json) : undefined;
  }

  write(history: TermHistory): void {
    this.#mayExist = true;
    this.#change(() => writeTextFile(this.#world.disk, TERM_HISTORY, this.#withChecksum(JSON.stringify(history))));
  }

  remove(): void {
    if (this.#mayExist) this.#change(() => this.#world.disk.remove(TERM_HISTORY));
    this.#mayExist = false;
  }

  #withChecksum(json: string): string {
    return `${json}\n${this.#world.checksum(encodeUtf8(formatId(this.#peerClusterId) + json)) >>> 0}\n`;
  }

  /**
   * Queues a write or a removal of the file. A failure is only logged, because the member still has the history in
   * memory.
   */
  #change(work: () => Promise<void>): void {
    this.settled = this.settled.then(work).catch((error: unknown) => {
      this.#world.log.warn({ file: TERM_HISTORY, error: messageOf(error) }, "could not update a file");
    });
  }
}
