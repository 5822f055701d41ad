#!/usr/bin/env bash
# Bun: an HTTP server answers connections that its program has taken over.
#
# Guess:    As in Node.js, `http.Server` reads a connection in its own listener for "connection". A program that replaces this listener
#           decides what happens to each socket.
# Reality:  Bun's server reads the connection itself. The program's listener gets a socket without data, and the request handler answers. A
#           `net.Server` in front, which hands its sockets to an HTTP server that does not listen, behaves alike on both.
# Version:  Bun 1.4.4 (npm @oven/bun-linux-x64)
# Source:   https://github.com/oven-sh/bun
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --prefix . @oven/bun-linux-x64@1.4.4 >/dev/null
bun=node_modules/@oven/bun-linux-x64/bin/bun
cat > server.mjs <<'JS'
import { createServer } from "node:http";
import { connect } from "node:net";
const server = createServer((_, response) => response.end("from the handler"));
server.removeAllListeners("connection");
server.on("connection", (socket) => socket.once("data", () => socket.end("from the listener")));
server.listen(0, "127.0.0.1", () => {
  const client = connect(server.address().port, "127.0.0.1");
  client.write("GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
  let answer = "";
  client.on("data", (data) => (answer += data));
  client.on("error", () => {});
  client.on("close", () => {
    console.log(/from the \w+$/.exec(answer.trimEnd())?.[0] ?? JSON.stringify(answer));
    process.exit();
  });
});
JS
on_node=$(node server.mjs)
on_bun=$("$bun" server.mjs)
echo "Node.js $(node --version) answers $on_node, Bun $("$bun" --version) $on_bun"
if [ "$on_node" = "from the listener" ] && [ "$on_bun" = "from the handler" ]; then echo "as described"; else
  echo "CHANGED: the text above is no longer true"
  exit 1
fi
