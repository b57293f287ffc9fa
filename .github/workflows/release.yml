name: release
on:
  push:
    tags: ["v*"]

permissions: {}

jobs:
  # Built on Debian 12, because the packages require the glibc that they were built with.
  packages:
    strategy:
      # One at a time, so that only the first creates the release.
      max-parallel: 1
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    permissions: { contents: write }
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with: { persist-credentials: false }
      - run: apt-get update && apt-get install -y --no-install-recommends gh python3 redis-tools
      - run: rustup component add llvm-tools # for the profile-guided build
      - run: cargo xtask dist
      - name: Install the package and serve a write
        run: |
          apt-get install -y ./target/dist/*.deb
          test "v$(kontiki --version | cut -d ' ' -f 2)" = "$GITHUB_REF_NAME"
          kontiki up --data-dir /tmp/data &
          kontiki put --timeout 60 greeting hello
          kill -TERM $! && wait $!
      - name: Attach the packages to a draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        working-directory: target/dist
        run: |
          sha256sum kontiki* > "SHA256SUMS-$(dpkg --print-architecture)"
          gh release view "$GITHUB_REF_NAME" || gh release create "$GITHUB_REF_NAME" --draft --notes ''
          gh release upload "$GITHUB_REF_NAME" ./*
