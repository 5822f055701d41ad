# The long model checks, the soak tests and all mutants. See "Test suites" in CONTRIBUTING.md.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  nightly:
    runs-on: ubuntu-latest
    container: node:26-bookworm # .ci/run installs packages of Debian
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          fetch-depth: 0 # a test builds the last release
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run --nightly
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: reports
          include-hidden-files: true
          path: |
            .sim
            .jepsen
