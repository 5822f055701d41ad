import assert from "node:assert/strict";
import { test } from "node:test";
import { Test } from "@nestjs/testing";
import { Node } from "quorate";
import { AppModule } from "./app.module.js";
import { MailService } from "./mail.service.js";

test("a signup sends a mail, and the fourth in a minute is denied", async (t) => {
  const node = await Node.open(); // in memory
  const module = await Test.createTestingModule({ imports: [AppModule] })
    .overrideProvider(Node)
    .useValue(node)
    .compile();
  const send = t.mock.method(module.get(MailService), "send", async () => {});
  const app = module.createNestApplication();
  t.after(() => node.close().then(() => app.close()));
  await app.listen(0, "127.0.0.1");

  const statuses: number[] = [];
  for (const user of ["ada", "bob", "cy", "di"]) {
    statuses.push((await fetch(`${await app.getUrl()}/signups/${user}`, { method: "POST" })).status);
  }
  assert.deepEqual(statuses, [201, 201, 201, 429]);

  const recipients = () => send.mock.calls.map((call) => call.arguments[0]?.to).filter((to) => to !== "team");
  await t.waitFor(() => assert.deepEqual(recipients().sort(), ["ada", "bob", "cy"]), { timeout: 30_000 });
});
