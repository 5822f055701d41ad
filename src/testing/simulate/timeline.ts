/** The HTML timeline of a run: one row for each machine, with its faults, locks and requests. It has no script. */
import { type Entry, type Journal, nameOf } from "./journal.ts";

export interface TimelineOptions {
  readonly title: string;
  readonly advice: string | undefined;
  readonly machines: readonly string[];
  readonly journal: Journal;
  readonly story: readonly Entry[];
  readonly endMs: number;
}

/** Limits that keep the page small enough for a browser. */
const TICKS_MAX = 600;
const EVENTS_MAX = 5_000;

const STYLE = `
body{font:15px/1.45 system-ui,sans-serif;margin:2rem auto;padding:0 1.5rem;max-width:80rem;color:#1c2024;background:#fff}
h1{font-size:1.25rem;white-space:pre-wrap}h2,summary{font-size:1.05rem;font-weight:600;margin-top:1.5rem}
.row{display:flex;border-top:1px solid #ddd}.row>b{flex:0 0 7rem;padding-top:.3rem;overflow:hidden}
.track{flex:1;position:relative;margin-right:1.5rem}.track>*{position:absolute;box-sizing:border-box;white-space:nowrap;font-size:12px}
.axis{border:0;height:1.5rem}.axis span{transform:translateX(-50%);color:#555}
.bar{height:18px;min-width:2px;overflow:hidden;text-indent:3px;border-radius:3px}
.held{background:#a9dfb8;box-shadow:inset -1px 0 #fff}.lost{background:#c62828;color:#fff}
.pause{background:#ffd877}.partition,.compaction{background:#c9b8f5}.crash{background:#555;color:#fff}.unknown,.reset,.stale{background:#e8590c;min-width:6px}.slow,.clock{background:#a5d8ff}
.tick{width:1px;height:7px;background:#9ab}.tick.write{height:12px;background:#1565c0}
.mark{width:18px;height:18px;margin-left:-9px;border-radius:9px;background:#1c2024;color:#fff;text-align:center;text-decoration:none}
.legend span{padding:2px 8px;margin-right:6px;border-radius:3px;font-size:13px}
td{padding:1px 12px 1px 0;vertical-align:top}td:nth-child(-n+2){text-align:right;white-space:nowrap;font-variant-numeric:tabular-nums}
tr.fault{font-weight:600}tr:target{background:#fff3bf}`;

const escaped = (text: string): string => text.replace(/[&<>"]/g, (char) => `&#${char.charCodeAt(0)};`);
const time = (ms: number): string => `${(ms / 1_000).toFixed(3)} s`;

export function timelineOf({ title, advice, machines, journal, story, endMs }: TimelineOptions): string {
  const percent = (ms: number): string => `${((100 * Math.min(ms, endMs)) / endMs).toFixed(2)}%`;
  const bar = (style: string, lane: number, from: number, to: number, label: string, text: string): string =>
    `<div class="bar ${style}" style="top:${4 + 21 * lane}px;left:${percent(from)};width:${percent(Math.min(to, endMs) - from)}" title="${time(from)}: ${escaped(text)}">${to - from > endMs / 25 ? escaped(label) : ""}</div>`;

  const row = (machine: string): string => {
    const parts: string[] = [];
    let lanes = 0;
    /** Returns a function that gives each item the first lane that is free at its time. */
    const newLanes = (): ((from: number, to: number) => number) => {
      const [first, ends] = [lanes, [] as number[]];
      return (from, to) => {
        const free = ends.findIndex((end) => end <= from);
        const lane = free < 0 ? ends.length : free;
        ends[lane] = to;
        lanes = Math.max(lanes, first + lane + 1);
        return first + lane;
      };
    };
    let laneOf = newLanes();
    for (const { fault, began, endsAtMs } of journal.strikes.filter((each) => each.machines.includes(machine)))
      parts.push(bar(fault.kind, laneOf(began.atMs, endsAtMs), began.atMs, endsAtMs, fault.kind, began.text));
    laneOf = newLanes();
    for (const tenure of journal.tenures.filter((each) => each.machine === machine).slice(0, EVENTS_MAX)) {
      const { acquired, lost, name, endedAtMs = endMs } = tenure;
      const lane = laneOf(acquired.atMs, endedAtMs);
      parts.push(bar("held", lane, acquired.atMs, lost?.atMs ?? endedAtMs, name, `holds ${nameOf(tenure)}`));
      if (lost) parts.push(bar("lost", lane, lost.atMs, endedAtMs, "lost", `has lost ${nameOf(tenure)}`));
    }
    const ticks = new Map<string, Entry>();
    for (const entry of journal.entries) {
      if (entry.machine === machine && ["read", "write", "watch", "request"].includes(entry.type))
        ticks.set(`${entry.type} ${Math.floor((entry.atMs / endMs) * TICKS_MAX)}`, entry);
    }
    for (const { type, atMs, text } of ticks.values())
      parts.push(
        `<i class="tick ${type}" style="top:${6 + 21 * lanes}px;left:${percent(atMs)}" title="${time(atMs)}: ${escaped(text)}"></i>`,
      );
    lanes += 1;
    laneOf = newLanes();
    for (const [i, { atMs, machine: who, text }] of story.entries()) {
      if (!who.split("+").includes(machine)) continue;
      const top = 21 * laneOf(atMs, atMs + endMs / 60);
      parts.push(
        `<a class="mark" href="#step${i + 1}" style="top:${top}px;left:${percent(atMs)}" title="${escaped(text)}">${i + 1}</a>`,
      );
    }
    return `<div class="row"><b>${escaped(machine)}</b><div class="track" style="height:${8 + 21 * lanes}px">${parts.join("")}</div></div>`;
  };

  const table = (entries: readonly Entry[], isNumbered: boolean): string => {
    const rows = entries.map(
      ({ atMs, machine, type, text }, i) =>
        `<tr class="${type}"${isNumbered ? ` id="step${i + 1}"><td>${i + 1}.` : "><td>"}<td>${time(atMs)}<td>${escaped(machine)}<td>${escaped(text)}`,
    );
    return `<table>${rows.join("\n")}</table>`;
  };
  const stepMs = [1, 2, 5, 10].map((n) => n * 10 ** Math.floor(Math.log10(endMs / 12))).find((ms) => endMs / ms <= 12)!;
  const axis = Array.from(
    { length: Math.floor(endMs / stepMs) + 1 },
    (_, i) => `<span style="left:${percent(i * stepMs)}">${(i * stepMs) / 1_000} s</span>`,
  );
  const from = Math.max(0, Math.min(journal.entries.indexOf(story[0]!) - 100, journal.entries.length - EVENTS_MAX));
  const events = journal.entries.slice(from, from + EVENTS_MAX);
  return `<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width"><title>${escaped(title)}</title>
<style>${STYLE}</style>
<h1>${escaped(title)}</h1>${advice === undefined ? "" : `<p>${escaped(advice)}</p>`}
<div class="row axis"><b></b><div class="track">${axis.join("")}</div></div>
${machines.map(row).join("\n")}
<p class="legend"><span class="held">holds a lock</span><span class="lost">has lost it, but not released it</span><span class="pause">pause</span><span class="partition">partition</span><span class="crash">crash</span><span class="unknown">unknown outcome, reset or stale read</span><span class="slow">delay or clock jump</span> Long ticks are writes, short ones are reads. Point at anything for details.</p>
<h2>The story</h2>${table(story, true)}
<details><summary>${events.length} of ${journal.entries.length} events</summary>${table(events, false)}</details>
</html>
`;
}
