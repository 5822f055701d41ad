/** LevelDB frees the records of a writer only at a major GC, so a received snapshot must not put large ones there. */
import { expect, onTestFinished, test, vi } from "vitest";
import { NodeDisk } from "../../../src/platform/node/disk.ts";
import { KEY_SPACE } from "../../../src/state-machine/state-store.ts";
import { SnapshotReceiver } from "../../../src/storage/snapshot-stream.ts";
import { createState, StateBackend } from "../../../src/storage/state-backend.ts";
import { temporaryDir } from "../../support/directory.ts";
import { at, checksum } from "../../support/storage.ts";

test("chunks with large client sessions are written without a writer", async () => {
  const disk = new NodeDisk(temporaryDir(onTestFinished));
  await createState(disk, "state-1", at(0, 1), [], checksum);
  const state = await StateBackend.open({ disk, stateNumber: 1, checksum });
  await state.scan(() => {});
  for (let i = 0; i < 20; i++) state.write(Uint8Array.of(KEY_SPACE.clientSessions, i), new Uint8Array(100_000));
  await state.flush(at(1, 1));
  const snapshot = state.snapshot();

  const openDatabase = vi.spyOn(disk, "openDatabase");
  const onRecord = vi.fn();
  const receiver = await SnapshotReceiver.begin(disk, { stateNumber: 2, session: 1, at: snapshot, checksum, onRecord });
  const writer = vi.spyOn(await openDatabase.mock.results[0]!.value, "writer");
  for await (const chunk of snapshot.stream(1, true)) await receiver.chunk(chunk);
  expect(onRecord).toHaveBeenCalledTimes(20);
  expect(writer).not.toHaveBeenCalled();

  await (await receiver.finish()).close();
  await snapshot.close();
  await state.close();
});
