/** The build, for tests that start processes as users do. The first such test rebuilds it if the sources are newer. */
import { spawnSync } from "node:child_process";
import { mkdirSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

const root = fileURLToPath(new URL("../..", import.meta.url));
const DIST: string = join(root, "dist");
/** Test files run in parallel and share one build. */
const LOCK = join(root, "node_modules/.cache/quorate-build");
/** A lock older than this was left by a killed build. */
const BUILD_MS = 120_000;

let isBuilt = false;

/** The folder of the build. */
export function built(): string {
  if (isBuilt) return DIST;
  const nobody = new Int32Array(new SharedArrayBuffer(4));
  while (!locked()) Atomics.wait(nobody, 0, 0, 100);
  try {
    // It does nothing if it is up to date.
    const { status } = spawnSync(process.execPath, ["scripts/build.mjs"], { cwd: root, stdio: "inherit" });
    if (status !== 0) throw new Error("the build failed");
    isBuilt = true;
    return DIST;
  } finally {
    rmSync(LOCK, { recursive: true, force: true });
  }
}

function locked(): boolean {
  try {
    mkdirSync(join(LOCK, ".."), { recursive: true });
    mkdirSync(LOCK);
    return true;
  } catch {
    const since = statSync(LOCK, { throwIfNoEntry: false })?.mtimeMs ?? Date.now();
    if (Date.now() - since > BUILD_MS) rmSync(LOCK, { recursive: true, force: true });
    return false;
  }
}
