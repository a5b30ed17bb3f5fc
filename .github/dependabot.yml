# Only the actions are updated automatically. The Kafka clients are pinned to the versions in the compatibility results,
# and the crates are updated before each release (docs/internals/releasing.md) or when the nightly advisory check fails.
version: 2
updates:
  - package-ecosystem: github-actions
    directories: ["/", "/.github/actions/*"]
    schedule:
      interval: monthly
    groups:
      actions:
        patterns: ["*"]
