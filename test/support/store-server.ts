/** The real servers and emulators that tests back up to. */
import { CloudEmulator, EMULATOR_NAMES, type EmulatorName } from "./cloud-emulator.ts";
import { S3_STORES, S3Server, type S3Store } from "./s3-server.ts";

export type StoreName = S3Store | EmulatorName;
export type StoreServer = S3Server | CloudEmulator;
export const STORE_NAMES: readonly StoreName[] = [...S3_STORES, ...EMULATOR_NAMES];

export function startStore(dir: string, name: StoreName): Promise<StoreServer> {
  return name === "azurite" || name === "fake-gcs-server" ? CloudEmulator.start(dir, name) : S3Server.start(dir, name);
}
