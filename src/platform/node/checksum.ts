/** Like `base/crc32.ts`, but faster. */
import { crc32 as zlibCrc32 } from "node:zlib";
import { crc32 } from "../../base/crc32.ts";
import type { Checksum } from "../checksum.ts";

/** Below this length, the call into zlib costs more than it saves. */
const ZLIB_BYTES_MIN = 100;

export const nodeChecksum: Checksum = (bytes, previous = 0) =>
  bytes.length < ZLIB_BYTES_MIN ? crc32(bytes, previous) : zlibCrc32(bytes, previous);
