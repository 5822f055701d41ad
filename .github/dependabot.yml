# Minor and patch updates come in groups. Each major update of a package gets a pull request of its own.
version: 2
updates:
  - package-ecosystem: npm
    directory: /
    schedule:
      interval: weekly
    # Most compromised releases are found and withdrawn within days. Security updates do not wait.
    cooldown:
      default-days: 7
    groups:
      # quorate parses LevelDB's files, so these updates need a review of their own.
      leveldb:
        patterns: [level, abstract-level, classic-level]
      production:
        dependency-type: production
        exclude-patterns: [level, abstract-level, classic-level]
        update-types: [minor, patch]
      development:
        dependency-type: development
        update-types: [minor, patch]
    ignore:
      # The types stay at the oldest supported Node.js.
      - dependency-name: "@types/node"
        update-types: ["version-update:semver-major"]
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: weekly
    cooldown:
      default-days: 7
    groups:
      actions:
        patterns: ["*"]
