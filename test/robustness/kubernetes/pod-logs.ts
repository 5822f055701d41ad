/** Keeps the log of each container. The kubelet deletes it with the pod, or after the second restart. */
import { appendFileSync, openSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";

interface Line {
  /** Differs for each start of a container. */
  readonly process: string;
  /** Unix time in milliseconds. */
  readonly time: number;
  readonly text: string;
}

const COLLECT_MS = 500;

/** The kubelet may delete a path at any moment. */
function unlessGone(use: () => void): void {
  try {
    use();
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ENOENT") throw error;
  }
}

export class PodLogs {
  readonly #dir: string;
  readonly #sources: () => readonly string[];
  /** An open file stays readable after its deletion. */
  readonly #files = new Map<string, number>();

  /** Copies the logs from the kubelets' folders `sources` into `dir`. */
  constructor(dir: string, sources: () => readonly string[]) {
    this.#dir = dir;
    this.#sources = sources;
    setInterval(() => this.collect(), COLLECT_MS);
  }

  collect(): void {
    for (const source of this.#sources()) {
      unlessGone(() => {
        for (const path of readdirSync(source, { recursive: true, encoding: "utf8" })) {
          const name = path.replaceAll("/", "_");
          if (name.endsWith(".log") && !this.#files.has(name)) this.#files.set(name, openSync(join(source, path), "r"));
        }
      });
    }
    // Each read goes on where the last one has ended.
    for (const [name, file] of this.#files) appendFileSync(join(this.#dir, name), readFileSync(file));
  }

  /** The lines of each container so far. */
  read(): Line[][] {
    this.collect();
    return [...this.#files.keys()].map((process) => {
      // containerd writes: TIME STREAM FLAG TEXT
      const lines = readFileSync(join(this.#dir, process), "utf8").matchAll(/^(\S+) \w+ F (.*)\n/gm);
      return [...lines].map(([, time, text]) => ({ process, time: Date.parse(time!), text: text! }));
    });
  }
}
