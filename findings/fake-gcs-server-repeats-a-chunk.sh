#!/usr/bin/env bash
# fake-gcs-server: a retried chunk of a resumable upload is stored twice.
#
# Guess:    As Google documents, a session ignores the bytes that it has already. So a client may send a chunk again after a lost response.
# Reality:  The emulator appends each chunk, whatever its Content-Range says. The upload succeeds, and the object is larger than the total
#           that the last request has declared.
# Version:  fake-gcs-server 1.56.1. It needs Go.
# Source:   https://github.com/fsouza/fake-gcs-server
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
GOBIN=$dir go install github.com/fsouza/fake-gcs-server@v1.56.1
cat > upload.mjs <<'JS'
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
const probe = createServer().listen(0, "127.0.0.1");
await once(probe, "listening");
const { port } = probe.address();
await once(probe.close(), "close");
const emulator = spawn("./fake-gcs-server", `-scheme http -host 127.0.0.1 -port ${port} -backend memory`.split(" "), { stdio: "ignore" });
process.on("exit", () => emulator.kill());
const send = (method, path, body, headers) => fetch(`http://127.0.0.1:${port}${path}`, { method, body, headers, redirect: "manual" });
for (let i = 0; i < 600 && !(await send("POST", "/storage/v1/b", '{"name":"bucket"}').catch(() => {})); i++) await sleep(50);
const begun = await send("POST", "/upload/storage/v1/b/bucket/o?uploadType=resumable&name=a");
const { pathname, search } = new URL(begun.headers.get("location"));
const put = (bytes, range) => send("PUT", pathname + search, Buffer.alloc(bytes), { "content-range": `bytes ${range}` });
for (let i = 0; i < 2; i++) await put(262_144, "0-262143/*");
const last = await put(1, "262144-262144/262145");
console.log(`status ${last.status}, ${(await last.json()).size} bytes of 262145`);
process.exit();
JS
seen=$(node upload.mjs)
echo "$seen"
if [ "$seen" = "status 200, 524289 bytes of 262145" ]; then echo "as described"; else
  echo "CHANGED: the text above is no longer true"
  exit 1
fi
