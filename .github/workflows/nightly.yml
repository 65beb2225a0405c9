# Runs what CI leaves out (docs/internals/testing.md#the-nightly-job).
name: Nightly

on:
  schedule:
    - cron: "23 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    # As in CI, and privileged, because fault tests make network namespaces and loop devices.
    container:
      image: golang:1.27-trixie
      options: --init --privileged
    env:
      DROVER_TEST_TIMEOUT_SCALE: "2"
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade scenario builds an earlier commit.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: actions/setup-python@v5
        with:
          # The last one is the default. cryo and ethereum-etl need the other.
          python-version: |
            3.11
            3.15
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: mamba-org/setup-micromamba@v2
      - name: Install the tools that build the peers
        run: |
          apt-get update
          apt-get install -y --no-install-recommends maven procps rustup
          rustup default stable
          git config --global --add safe.directory "$PWD"
      - uses: actions/cache@v4
        with:
          path: .peers
          key: all-peers-${{ runner.arch }}-${{ hashFiles('tools/setup-peers.ts', 'test/support/geth-version.ts', 'src/ethereum/rpc/dialect/geth-version.ts') }}
      - run: npm ci
      - run: npm run test:nightly
