import { Global, Module } from "@nestjs/common";
import { Node } from "quorate";

/** Inject the client with `@Inject(CLIENT)`. */
export const CLIENT = Symbol("quorate's client");

const defaults = { dir: "data", autopilot: true, backup: { url: "file:backups" }, thread: true };

@Global()
@Module({
  providers: [
    { provide: Node, useFactory: () => Node.open({ ...defaults, env: process.env }) },
    { provide: CLIENT, useFactory: (node: Node) => node.client(), inject: [Node] },
  ],
  exports: [Node, CLIENT],
})
export class StoreModule {}
