import { Module } from "@nestjs/common";
import { ThrottlerModule } from "@nestjs/throttler";
import type { Client } from "quorate";
import { MailService } from "./mail.service.js";
import { SignupsController } from "./signups.controller.js";
import { CLIENT, StoreModule } from "./store.module.js";
import { throttlerStorage } from "./throttler-storage.js";

/** Each address may sign up three times a minute, on all replicas together. */
const throttlers = [{ limit: 3, ttl: 60_000 }];

@Module({
  imports: [
    StoreModule,
    ThrottlerModule.forRootAsync({
      inject: [CLIENT],
      useFactory: (client: Client) => ({ throttlers, storage: throttlerStorage(client) }),
    }),
  ],
  controllers: [SignupsController],
  providers: [MailService],
})
export class AppModule {}
