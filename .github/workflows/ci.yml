name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # Debian and root, because `setup:peers --system` installs Chromium and Prometheus with apt-get.
    # Go builds geth and etcd.
    container:
      image: golang:1.27-trixie
      options: --init
    env:
      DROVER_TEST_TIMEOUT_SCALE: "2"
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - name: Install Maven for Kafka, and rustup
        run: apt-get update && apt-get install -y --no-install-recommends maven procps rustup
      - uses: actions/cache@v4
        with:
          path: .peers
          key: peers-${{ runner.arch }}-${{ hashFiles('tools/setup-peers.ts', 'test/support/geth-version.ts', 'src/ethereum/rpc/dialect/geth-version.ts') }}
      - uses: actions/cache@v4
        with:
          path: ~/.cache/drover-native
          key: native-${{ hashFiles('crates/*/manifest.json', 'vendor/lmdb/prebuilds/*/manifest.json') }}
          restore-keys: native-
      - run: .ci/run
