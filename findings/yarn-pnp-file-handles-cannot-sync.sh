#!/usr/bin/env bash
# Under Yarn Plug'n'Play, a FileHandle cannot sync its file.
#
# Guess:    Plug'n'Play changes only how packages are found, so a file outside of them works as always.
# Reality:  It replaces node:fs/promises for all paths, and `sync` of its handles throws. `fsync` of node:fs works on the same descriptor.
# Version:  Yarn 4.9.2
# Source:   https://github.com/yarnpkg/berry
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --prefix tools @yarnpkg/cli-dist@4.9.2 >/dev/null
mkdir app
cd app
echo '{}' > package.json
touch yarn.lock
export YARN_ENABLE_TELEMETRY=0 YARN_GLOBAL_FOLDER="$dir/global" YARN_ENABLE_IMMUTABLE_INSTALLS=0
yarn="$dir/tools/node_modules/.bin/yarn"
"$yarn" install >/dev/null
cat > run.cjs <<'JS'
const { fsyncSync, promises } = require("node:fs");

(async () => {
  const file = await promises.open("data", "w");
  fsyncSync(file.fd);
  let error;
  try {
    await file.sync();
  } catch (thrown) {
    error = thrown;
  }
  console.log("sync:", error?.message ?? "works");
  const isAsDescribed = /not implemented/.test(error?.message);
  console.log(isAsDescribed ? "as described" : "CHANGED: the text above is no longer true");
  process.exitCode = isAsDescribed ? 0 : 1;
})();
JS
"$yarn" node run.cjs
