import type { ThrottlerStorage } from "@nestjs/throttler";
import { type Client, rateLimit } from "quorate";

export const throttlerStorage = (client: Client): ThrottlerStorage => ({
  async increment(key, windowMs, limit) {
    const { allowed, remaining, resetMs } = await rateLimit(client, `rates/${key}`, { limit, windowMs });
    const seconds = Math.ceil(resetMs / 1_000);
    return { totalHits: limit - remaining, timeToExpire: seconds, isBlocked: !allowed, timeToBlockExpire: seconds };
  },
});
