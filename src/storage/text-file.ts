/** Small text files in the data directory. After a crash, a file has either its old text or its new one. */
import { decodeUtf8, encodeUtf8 } from "../base/bytes.ts";
import type { Disk } from "../platform/disk.ts";

/** Undefined if the file does not exist. */
export async function readTextFile(disk: Disk, path: string): Promise<string | undefined> {
  if (!(await disk.exists(path))) return undefined;
  const file = await disk.openFile(path, { create: false });
  try {
    return decodeUtf8(await file.read());
  } finally {
    await file.close();
  }
}

export async function writeTextFile(disk: Disk, path: string, text: string): Promise<void> {
  const bytes = encodeUtf8(text);
  const next = `${path}.new`;
  await disk.remove(next);
  const file = await disk.openFile(next, { create: true, sizeBytes: bytes.length });
  try {
    await file.write(0, bytes);
    await file.sync();
  } finally {
    await file.close();
  }
  await disk.rename(next, path);
}
