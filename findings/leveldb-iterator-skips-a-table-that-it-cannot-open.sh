#!/usr/bin/env bash
# Without a free file descriptor, an iterator of LevelDB skips a table, and reports that only at its end.
#
# Guess:    The read that needs the table fails.
# Reality:  It succeeds without the keys of that table. A reader that stops early gets no error, not even from `close()`.
#           Seen: {"firstKeys":["b"],"atTheEnd":"LEVEL_IO_ERROR","afterwards":["a","b","c"]}
# Version:  classic-level 3.0.0 (LevelDB 1.20), on Linux
# Source:   https://github.com/Level/classic-level
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm init -y >/dev/null
npm install --silent --no-audit --no-fund classic-level@3.0.0 >/dev/null
cat > run.cjs <<'JS'
const { ClassicLevel } = require("classic-level");
const { closeSync, openSync } = require("node:fs");

(async () => {
  const db = new ClassicLevel("db");
  await db.put("a", "in a table");
  await db.compactRange("a", "z");
  await db.close();
  await db.open();
  for (const key of ["b", "c"]) await db.put(key, "in memory");
  const held = [];
  try {
    while (held.length < 128) held.push(openSync("/dev/null"));
  } catch {}
  const early = db.keys();
  const firstKeys = await early.nextv(1);
  await early.close();
  const atTheEnd = await db.keys().all().catch((error) => error.code);
  for (const descriptor of held) closeSync(descriptor);
  const seen = JSON.stringify({ firstKeys, atTheEnd, afterwards: await db.keys().all() });
  await db.close();
  console.log("classic-level", require("classic-level/package.json").version);
  console.log(seen);
  const isAsDescribed = seen === '{"firstKeys":["b"],"atTheEnd":"LEVEL_IO_ERROR","afterwards":["a","b","c"]}';
  console.log(isAsDescribed ? "as described" : "CHANGED: the text above is no longer true");
  process.exitCode = isAsDescribed ? 0 : 1;
})();
JS
ulimit -n 128
node run.cjs
