# Checks each pull request and each push to main: the quick tests on Linux, macOS and Windows, and the slow tests on Linux.
# See docs/operations/platforms.md.
name: test
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read
concurrency:
  # A push cancels the earlier run of its pull request, but no run on main.
  group: ${{ github.workflow }}-${{ github.event.pull_request.number || github.sha }}
  cancel-in-progress: true
jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
          cache: npm
      - run: npm ci
      - run: npm run test:smoke
      - if: runner.os == 'Linux'
        run: npm test
      # The other suites use /proc, signals or tools of Linux.
      - if: runner.os != 'Linux'
        run: npx vitest run test/unit/conformance test/unit/kv test/unit/state-machine test/unit/raft
  all:
    runs-on: ubuntu-latest
    container: node:26-bookworm # .ci/run installs packages of Debian
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
