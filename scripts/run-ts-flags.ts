import { fileURLToPath } from "node:url";

/** The Node.js arguments that run a TypeScript file. It starts in a fraction of the time that tsx takes. */
export const RUN_TS: readonly string[] = ["--require", fileURLToPath(new URL("./run-ts.cjs", import.meta.url))];
