#!/usr/bin/env bash
# LevelDB can return an old value of a key, if it has compacted that key while a snapshot existed.
#
# Guess:    A snapshot only keeps old versions on the disk. A plain get returns the newest value.
# Reality:  A compaction can end a table between two versions of one key. A later compaction moves only the first of these tables to
#           the next level. A get searches the upper level first, and finds the older version there.
# Version:  classic-level 3.0.0 (LevelDB 1.20)
# Source:   https://github.com/google/leveldb/issues/320
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm init -y >/dev/null
npm install --silent --no-audit --no-fund classic-level@3.0.0 >/dev/null
cat > run.cjs <<'JS'
const { ClassicLevel } = require("classic-level");

const KEYS = Array.from({ length: 10 }, (_, i) => `k${i}`);
const VERSIONS = 12;

async function staleReads(name, takesSnapshots) {
  const db = new ClassicLevel(name, { valueEncoding: "buffer", compression: false });
  await db.open();
  let stale = 0;
  for (let version = 1; version <= VERSIONS; version++) {
    await db.batch(KEYS.map((key) => ({ type: "put", key, value: Buffer.alloc(500_000, version) })));
    if (takesSnapshots) db.snapshot();
    await db.compactRange(KEYS[0], KEYS[0]);
    stale += KEYS.filter((key) => db.getSync(key)[0] !== version).length;
  }
  await db.close();
  return stale;
}

(async () => {
  const [without, withSnapshots] = [await staleReads("a", false), await staleReads("b", true)];
  console.log("classic-level", require("classic-level/package.json").version);
  console.log("stale reads:", JSON.stringify({ without, withSnapshots }));
  const isAsDescribed = without === 0 && withSnapshots > 0;
  console.log(isAsDescribed ? "as described" : "CHANGED: the text above is no longer true");
  process.exitCode = isAsDescribed ? 0 : 1;
})();
JS
node run.cjs
