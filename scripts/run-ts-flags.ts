import { fileURLToPath } from "node:url";

/** Node's arguments before a TypeScript program, which then starts in a fraction of the time that tsx takes. */
export const RUN_TS: readonly string[] = ["--require", fileURLToPath(new URL("./run-ts.cjs", import.meta.url))];
