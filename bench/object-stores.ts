/**
 * `node bench/object-stores.ts`: how much memory an upload of 200 MB takes on Azure and on Google Cloud Storage, against
 * S3. It counts from after a first small upload, which loads each library. It installs MinIO and both emulators.
 */
import { execFile } from "node:child_process";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { flags } from "../scripts/arguments.ts";
import { startStore } from "../test/support/store-server.ts";
import { Scratch } from "./support/scratch.ts";

const UPLOADER = fileURLToPath(new URL("./support/uploader.ts", import.meta.url));
const ROUNDS = 5;

flags({});
await using scratch = new Scratch("object-stores");
let onS3: number | undefined;
for (const name of ["minio", "azurite", "fake-gcs-server"] as const) {
  const server = await startStore(join(scratch.dir, name), name);
  await using _ = { [Symbol.asyncDispose]: () => server.stop() };
  const mebibytes: number[] = [];
  for (let round = 0; round < ROUNDS; round++) {
    const args = ["--expose-gc", UPLOADER, server.urlOf("bench")];
    const { stdout } = await promisify(execFile)(process.execPath, args, { env: server.env });
    mebibytes.push(Number(stdout) / 2 ** 20);
  }
  const median = mebibytes.toSorted((a, b) => a - b)[ROUNDS >> 1]!;
  onS3 ??= median;
  const all = mebibytes.map((each) => each.toFixed(1)).join(", ");
  console.log(`${name}: ${median.toFixed(1)} MiB, ${(median / onS3).toFixed(2)} x S3 (${all})`);
}
