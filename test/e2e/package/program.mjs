/**
 * Exercises the installed package on each runtime and in each bundle. The arguments give the command that runs
 * `quorate`. A bundle gets none.
 */
import { execFile } from "node:child_process";
import { generateKeyPairSync } from "node:crypto";
import { writeFileSync } from "node:fs";
import { promisify } from "node:util";
import { connect, Mutex, Node, restoreSnapshot, Session, saveSnapshot } from "quorate";

async function main() {
  // With a key file, the member loads the library for JSON Web Tokens, which parses each key.
  const pemOf = (...type) => generateKeyPairSync(...type).publicKey.export({ type: "spki", format: "pem" });
  writeFileSync(
    "issuer.pem",
    pemOf("rsa", { modulusLength: 2_048 }) + pemOf("ec", { namedCurve: "P-256" }) + pemOf("ed25519"),
  );
  const member = await Node.open({ dir: "data", listenClientUrl: "ws://127.0.0.1:0", jwtKeyFile: "issuer.pem" });
  const client = await connect({ endpoints: member.clientUrl });
  const watch = await client.watch("jobs/", { prefix: true });
  const session = await Session.open(client, { ttl: 10 });
  const mutex = new Mutex(session, "lock");
  await mutex.lock();
  await client.put("jobs/1", "built");
  for await (const { events } of watch) {
    console.log("watched", events[0].kv.text());
    break;
  }
  await mutex.unlock();
  await session.close();
  const command = process.argv.slice(2);
  if (command.length > 0) {
    const get = [...command, "get", "jobs/1", "--endpoints", new URL(member.clientUrl).host];
    const { stdout } = await promisify(execFile)(process.execPath, get);
    console.log("command", stdout.trim().replace("\n", " "));
    console.log("page", (await fetch(`${member.clientUrl.replace("ws:", "http:")}/ui/`)).status);
  }
  await saveSnapshot(client, "backup.snap");
  await client.close();
  await member.close();
  await restoreSnapshot({ file: "backup.snap", dir: "restored" });
  for (const dir of ["data", "restored"]) {
    // A bundle can start a thread only if the package is installed beside it.
    const again = await Node.open({ dir, thread: dir === "restored" }).catch((error) => {
      console.log(error.code, /needs the package "\w+"/.exec(error.message)?.[0] ?? error.message);
      return Node.open({ dir });
    });
    console.log(dir, await again.client().getText("jobs/1"));
    await again.close();
  }
}

void main();
