#!/usr/bin/env bash
# After one failed write, LevelDB acknowledges later writes with `sync`, and loses them when it opens again.
#
# Guess:    After a failed write, later writes either fail too, as they do after a failed fsync, or they are durable.
# Reality:  They succeed, and reads find them. But they follow a partial record in the log, so the next open skips them without an error.
#           Seen: {"failure":"LEVEL_IO_ERROR","beforeReopen":10,"afterReopen":0}. A file size limit stands in for a full disk.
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
const { execFileSync } = require("node:child_process");

const limitFileSize = (bytes) => execFileSync("prlimit", [`--pid=${process.pid}`, `--fsize=${bytes}:`]);

(async () => {
  const db = new ClassicLevel("db");
  await db.open();
  limitFileSize(4096);
  const failure = await db.put("rejected", "x".repeat(6000)).catch((error) => error.code);
  limitFileSize("unlimited");
  for (let i = 0; i < 10; i++) await db.put(`k${i}`, "y".repeat(1000), { sync: true });
  const beforeReopen = (await db.keys().all()).length;
  await db.close();
  await db.open();
  const afterReopen = (await db.keys().all()).length;
  await db.close();
  console.log("classic-level", require("classic-level/package.json").version);
  console.log(JSON.stringify({ failure, beforeReopen, afterReopen }));
  const isAsDescribed = failure === "LEVEL_IO_ERROR" && beforeReopen === 10 && afterReopen === 0;
  console.log(isAsDescribed ? "as described" : "CHANGED: the text above is no longer true");
  process.exitCode = isAsDescribed ? 0 : 1;
})();
JS
node run.cjs
