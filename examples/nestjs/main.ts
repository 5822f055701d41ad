/**
 * A NestJS service with a worker, a schedule and a rate-limited route (docs/guide/frameworks.md#nestjs). In a clone:
 * `npx tsc -p examples/nestjs`, and then `node examples/nestjs/dist/main.js`, or `node --test examples/nestjs/dist/app.test.js`.
 */
import { NestFactory } from "@nestjs/core";
import { Node } from "quorate";
import { AppModule } from "./app.module.js";

const app = await NestFactory.create(AppModule);
app.get(Node).exitOnSignals({ drain: app.getHttpServer(), cleanUp: () => app.close() });
await app.listen(process.env.PORT ?? 8080);
