/** The load generator of the benchmark `rate-limit`. It prints one line of JSON. */
import { createRequire } from "node:module";
import { join } from "node:path";
import { setImmediate } from "node:timers/promises";
import { flags } from "../../scripts/arguments.ts";
import type * as Quorate from "../../src/index.ts";
import { measure } from "./measure.ts";

/** No window ends during a round. */
const WINDOW_MS = 3_600_000;

const { values } = flags({
  options: {
    library: { type: "string", default: "" },
    /** With commas between them. */
    endpoint: { type: "string", default: "" },
    /** Uses the rate-limiter-flexible that is installed in this directory. The endpoint is then a Redis. */
    flexible: { type: "string" },
    pid: { type: "string" },
    /** "allowed" or "denied": what each measured call must be. */
    result: { type: "string", default: "allowed" },
    keys: { type: "string", default: "1" },
    callers: { type: "string", default: "1" },
    /** The callers share this many clients, as if they ran in as many replicas. */
    clients: { type: "string", default: "1" },
    seconds: { type: "string", default: "5" },
    warmup: { type: "string", default: "1" },
  },
});
const [keys, isAllowed] = [Number(values.keys), values.result === "allowed"];
const limit = isAllowed ? 1e9 : 1;
/** Each run has its own keys. */
const keyOf = (i: number): string => `rates/${process.pid}/${i % keys}`;

/** Resolves with whether the call is allowed. */
type Limiter = (key: string) => Promise<boolean>;

async function onRedis(dir: string): Promise<Limiter> {
  const load = createRequire(join(dir, "index.js"));
  const [{ Redis }, { RateLimiterRedis }] = [load("ioredis"), load("rate-limiter-flexible")];
  const storeClient = new Redis(`redis://${values.endpoint}`);
  const limiter = new RateLimiterRedis({ storeClient, points: limit, duration: WINDOW_MS / 1_000 });
  // A denial rejects with a result, and a failure with an error.
  return (key) =>
    limiter.consume(key).then(
      () => true,
      (reason: unknown) => Error.isError(reason) && Promise.reject(reason),
    );
}

async function onQuorate(): Promise<Limiter> {
  const { connect, rateLimit } = (await import(values.library)) as typeof Quorate;
  const client = await connect({ endpoints: values.endpoint.split(","), timeoutMs: 60_000 });
  return async (key) => (await rateLimit(client, key, { limit, windowMs: WINDOW_MS })).allowed;
}

const limiters = await Promise.all(
  Array.from({ length: Number(values.clients) }, () =>
    values.flexible === undefined ? onQuorate() : onRedis(values.flexible),
  ),
);
await Promise.all(Array.from({ length: keys }, (_, i) => limiters[0]!(keyOf(i))));
let [started, done] = [0, 0];

async function callAgainAndAgain(limiter: Limiter): Promise<never> {
  for (; ; done++) {
    if ((await limiter(keyOf(started++))) !== isAllowed) throw new Error(`a call was not ${values.result}`);
    // Each HTTP request is a callback of the event loop too.
    await setImmediate();
  }
}

for (let i = 0; i < Number(values.callers); i++) void callAgainAndAgain(limiters[i % limiters.length]!);
process.stdout.write(`${JSON.stringify(await measure(values, () => done))}\n`, () => process.exit(0));
