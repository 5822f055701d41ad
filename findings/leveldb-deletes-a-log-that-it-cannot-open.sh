#!/usr/bin/env bash
# LevelDB opens a database whose log it may not read, and deletes that log.
#
# Guess:    If a file with synced writes cannot be opened, opening the database fails. After the permissions are mended, the writes are there.
# Reality:  Opening succeeds without the writes, and the file is deleted. Only LevelDB's own file LOG mentions it. The option that would make
#           it an error (paranoid_checks) cannot be set from Node.js.
# Version:  classic-level 3.0.0 (LevelDB 1.20)
# Source:   https://github.com/Level/classic-level
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm init -y >/dev/null
npm install --silent --no-audit --no-fund classic-level@3.0.0 >/dev/null
cat > run.cjs <<'JS'
const { ClassicLevel } = require("classic-level");
const { chmodSync, chownSync, existsSync, readdirSync } = require("node:fs");

console.log("classic-level", require("classic-level/package.json").version);
// Root may read every file.
if (process.getuid() === 0) {
  chownSync(".", 65534, 65534);
  process.setuid(65534);
}

(async () => {
  const first = new ClassicLevel("db");
  await first.put("key", "value", { sync: true });
  await first.close();
  const log = `db/${readdirSync("db").find((name) => name.endsWith(".log"))}`;
  chmodSync(log, 0);
  const second = new ClassicLevel("db");
  const opened = await second.open().then(() => true, () => false);
  const seen = { opened, value: opened ? ((await second.get("key")) ?? null) : null, logExists: existsSync(log) };
  await second.close();
  console.log(JSON.stringify(seen));
  const isAsDescribed = seen.opened && seen.value === null && !seen.logExists;
  console.log(isAsDescribed ? "as described" : "CHANGED: the text above is no longer true");
  process.exitCode = isAsDescribed ? 0 : 1;
})();
JS
node run.cjs
