import { SingleBar } from "cli-progress";

/** A progress bar, shown only if stderr is a terminal: `12 / 60 [------>________________________] 20% 12s`. */
export class ProgressBar {
  readonly #bar: SingleBar;

  constructor(unit: (value: number) => string, stream: NodeJS.WritableStream = process.stderr) {
    this.#bar = new SingleBar({
      stream,
      format: "{value} / {total} [{bar}] {percentage}% {duration}s",
      formatValue: (value, _, name) => (name === "value" || name === "total" ? unit(value) : String(value)),
      barsize: 30,
      barCompleteChar: "-",
      barGlue: ">",
      barIncompleteChar: "_",
      // Otherwise the library turns off the terminal's line wrapping, which a killed process would not turn on again.
      linewrap: true,
    });
  }

  show(value: number, total: number): void {
    if (!this.#bar.isActive) this.#bar.start(total, value);
    this.#bar.setTotal(total);
    this.#bar.update(value);
  }

  /** Ends the line, so that the last state of the bar stays visible. */
  end(): void {
    this.#bar.stop();
  }
}
