# `npm run release` pushes the tag that starts this. npm trusts this workflow by its file name, so do not rename the file.
# See "Release" in CONTRIBUTING.md.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
  id-token: write # npm exchanges this OIDC token for the right to publish, and signs the provenance with it
jobs:
  publish:
    runs-on: ubuntu-latest # trusted publishing does not accept self-hosted runners
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # all tags
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - run: npm ci
      - run: |
          if [ "$(git tag --list 'v*')" = "$GITHUB_REF_NAME" ]; then
            echo "::warning::Not published: publish the first release by hand. See CONTRIBUTING.md."
          else
            npm publish --provenance --access public
          fi
