/** Waits until its event loop is quiet, stalls it for 100 ms just after a sample, and prints what was measured. */
import { setTimeout as sleep } from "node:timers/promises";
import { EventLoopDelay } from "../../src/platform/node/event-loop-delay.ts";

const take = new EventLoopDelay().reader();

/** There are 50 samples in a second, but only one while the loop is quiet. */
async function hasSampleWithin(ms: number): Promise<boolean> {
  take();
  await sleep(ms);
  return take().max > 0;
}

async function main(): Promise<void> {
  while (await hasSampleWithin(200));
  while (!(await hasSampleWithin(20)));
  for (const end = performance.now() + 100; performance.now() < end;);
  await sleep(20);
  const { max } = take();
  console.log(JSON.stringify({ max, isSampling: (await hasSampleWithin(200)) && (await hasSampleWithin(200)) }));
}

void main();
