name: ci
on:
  pull_request:
  push:
    branches: [main]
  schedule:
    - cron: "17 3 * * *"

permissions: {}

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.ref != 'refs/heads/main' }}

env:
  CARGO_TERM_COLOR: always

jobs:
  # Fast answers first: format, repository checks, lints and documentation.
  smoke:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions: { contents: read }
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with: { persist-credentials: false }
      - run: .ci/install-tools
      - run: cargo xtask ci smoke

  # Every test, from a fresh clone. GitHub sets CI=true, so a missing peer fails its test.
  test:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 40
    permissions: { contents: read }
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with: { persist-credentials: false }
      - run: .ci/install-peers
      - run: cargo xtask ci test

  # Other seeds at every commit: what the fixed seeds of the tests don't reach.
  sim:
    runs-on: ubuntu-24.04
    timeout-minutes: 40
    permissions: { contents: read }
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with: { persist-credentials: false }
      - run: cargo xtask ci sim

  # A rolling upgrade under load from the previous release, with a rollback of one node.
  upgrade:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions: { contents: read }
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with: { persist-credentials: false, fetch-depth: 0 }
      - run: git worktree add "$RUNNER_TEMP/previous" a777df59
      - run: cargo build --bin kontiki
        working-directory: ${{ runner.temp }}/previous
      - run: cargo xtask test -p kontiki upgrade::a_sharded_cluster geo_upgrade::
        env:
          KONTIKI_OLD_BINARY: ${{ runner.temp }}/previous/target/debug/kontiki

  # The benchmark programs are a separate workspace, which the other jobs do not compile.
  bench:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions: { contents: read }
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with: { persist-credentials: false }
      - run: cargo xtask ci bench

  # Advisories appear without a commit, so this runs on the schedule, too.
  deny:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions: { contents: read }
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with: { persist-credentials: false }
      - run: cargo install --locked cargo-deny
      - run: cargo xtask ci deny
