/**
 * A time for each slot, and the earliest of them. This is a tournament tree: level 0 has the times, and each row of a
 * higher level has the earliest of 16 rows below it. It takes half the memory of a binary heap with its positions.
 */

const FAN_OUT_BITS = 4;
const FAN_OUT: number = 1 << FAN_OUT_BITS;
/** A level grows by blocks, as a `Column` does. */
const BLOCK_BITS = 12;
const ROW: number = (1 << BLOCK_BITS) - 1;

type Level = (Float64Array | undefined)[];

export class Timers {
  /** `Infinity` if no slot has a time. */
  earliest: number = Infinity;
  readonly #levels: Level[] = [[]];
  /** The slots below this one fit into the levels. */
  #capacity = FAN_OUT;

  /** `Infinity` if the slot has no time. */
  get(slot: number): number {
    return timeAt(this.#levels[0]!, slot);
  }

  /** `Infinity` removes the time. */
  set(slot: number, time: number): void {
    if (time === this.get(slot)) return;
    for (; slot >= this.#capacity; this.#capacity *= FAN_OUT) {
      const top: Level = [];
      blockOf(top, 0)[0] = this.earliest;
      this.#levels.push(top);
    }
    const levels = this.#levels;
    let earliest = time;
    for (let level = 0, row = slot; level < levels.length; level++, row >>>= FAN_OUT_BITS) {
      const block = blockOf(levels[level]!, row);
      const before = block[row & ROW]!;
      block[row & ROW] = earliest;
      const above = level + 1 < levels.length ? timeAt(levels[level + 1]!, row >>> FAN_OUT_BITS) : this.earliest;
      // Only if the earliest of the 16 rows gets later are the others read.
      if (before === above && earliest > above) earliest = earliestAround(block, row);
      else if (earliest >= above) return;
    }
    this.earliest = earliest;
  }

  /** The lowest slot with the earliest time. Some slot must have a time. */
  first(): number {
    let row = 0;
    for (let level = this.#levels.length - 1; level >= 0; level--) {
      row *= FAN_OUT;
      while (timeAt(this.#levels[level]!, row) !== this.earliest) row += 1;
    }
    return row;
  }
}

function timeAt(level: Level, row: number): number {
  const block = level[row >>> BLOCK_BITS];
  return block === undefined ? Infinity : block[row & ROW]!;
}

/** The earliest time of the 16 rows that share a row of the next level. */
function earliestAround(block: Float64Array, row: number): number {
  const first = row & ROW & -FAN_OUT;
  let earliest = Infinity;
  for (let at = first; at < first + FAN_OUT; at++) if (block[at]! < earliest) earliest = block[at]!;
  return earliest;
}

function blockOf(level: Level, row: number): Float64Array {
  return (level[row >>> BLOCK_BITS] ??= new Float64Array(ROW + 1).fill(Infinity));
}
