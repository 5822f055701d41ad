/** Ten processes start together. One runs the initialization, and the others wait until it is done. */
import { fork } from "node:child_process";
import { fileURLToPath } from "node:url";
import { connect, initializeOnce, op } from "quorate";

if (process.send === undefined) {
  const codes = await Promise.all(
    Array.from({ length: 10 }, () => {
      const child = fork(fileURLToPath(import.meta.url));
      return new Promise<number | null>((resolve) => child.once("exit", resolve));
    }),
  );
  await using client = await connect();
  const { kvs } = await client.get("example/initialized");
  console.log(
    `${codes.length} processes, ${kvs[0]?.version} initialization, all done: ${codes.every((code) => code === 0)}`,
  );
} else {
  await using client = await connect();
  await initializeOnce(client, "example/setup", async ({ isOwner }) => {
    // Fencing: if this process is paused here and loses the lock, the transaction writes nothing.
    await client
      .txn()
      .if(isOwner())
      .then(op.put("example/initialized", String(process.pid)))
      .commit();
  });
  process.disconnect?.();
}
