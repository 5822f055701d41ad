#!/usr/bin/env bash
# google-auth-library: the first request for a token runs the program gcloud.
#
# Guess:    With a metadata server, `getAccessToken()` is one HTTP request. Only `getProjectId()` looks for a project.
# Reality:  Each new `GoogleAuth` first looks for a project, which no token needs. It starts a shell for `gcloud config config-helper`, and
#           waits for it, before it asks the metadata server. With any `projectId` in its options, it starts nothing.
# Version:  google-auth-library 10.9.1
# Source:   https://github.com/googleapis/google-auth-library-nodejs
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --prefix . google-auth-library@10.9.1 >/dev/null
mkdir bin home
printf '#!/bin/sh\necho "$*" >> "$HOME/calls"\necho {}\n' > bin/gcloud
chmod +x bin/gcloud
cat > token.mjs <<'JS'
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { GoogleAuth } from "google-auth-library";
const server = createServer(({ url }, response) => {
  response.setHeader("metadata-flavor", "Google").end(url.includes("/token") ? '{"access_token":"t","expires_in":3600}' : "project");
});
await once(server.listen(0, "127.0.0.1"), "listening");
process.env.GCE_METADATA_HOST = `127.0.0.1:${server.address().port}`;
for (const options of [{}, { projectId: "any" }]) {
  writeFileSync("home/calls", "");
  const token = await new GoogleAuth(options).getAccessToken();
  console.log(`${JSON.stringify(options)}: token ${token}, gcloud [${readFileSync("home/calls", "utf8").trim()}]`);
}
process.exit();
JS
seen=$(env -i HOME="$dir/home" PATH="$dir/bin" METADATA_SERVER_DETECTION=assume-present "$(command -v node)" token.mjs)
echo "$seen"
expected='{}: token t, gcloud [config config-helper --format json]
{"projectId":"any"}: token t, gcloud []'
if [ "$seen" = "$expected" ]; then echo "as described"; else
  echo "CHANGED: the text above is no longer true"
  exit 1
fi
