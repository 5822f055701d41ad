#!/usr/bin/env bash
# Azure's SDK: a download whose connection breaks is not resumed, and fails as if the caller had aborted it.
#
# Guess:    `download()` has the option `maxRetryRequests` for a body that ends early. So it asks for the rest with a range.
# Reality:  The stream fails with an `AbortError`, "The operation was aborted", although nobody passed a signal. No second request is sent.
#           Code that ignores its own aborts by the error's name ignores this failure too.
# Version:  @azure/storage-blob 12.32.0
# Source:   https://github.com/Azure/azure-sdk-for-js
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --prefix . @azure/storage-blob@12.32.0 >/dev/null
cat > download.mjs <<'JS'
import { once } from "node:events";
import { createServer } from "node:http";
import { BlobClient } from "@azure/storage-blob";
const responses = [];
const server = createServer((_, response) => {
  if (responses.push(response) === 1) response.writeHead(200, { etag: '"1"', "content-length": 6 }).write("abc");
  else response.writeHead(206, { etag: '"1"', "content-length": 3, "content-range": "bytes 3-5/6" }).end("def");
});
await once(server.listen(0, "127.0.0.1"), "listening");
const blob = new BlobClient(`http://127.0.0.1:${server.address().port}/account/container/blob`);
const { readableStreamBody } = await blob.download(0, undefined, { maxRetryRequests: 5 });
let got = "";
try {
  for await (const chunk of readableStreamBody) if ((got += chunk) === "abc") responses[0].destroy();
} catch (error) {
  got += `, then ${error.name}`;
}
console.log(`${got}, after ${responses.length} request(s)`);
process.exit();
JS
seen=$(env -i HOME="$dir" "$(command -v node)" download.mjs)
echo "$seen"
if [ "$seen" = "abc, then AbortError, after 1 request(s)" ]; then echo "as described"; else
  echo "CHANGED: the text above is no longer true"
  exit 1
fi
