# Finds out within a week when a new release of geth, anvil, viem or ethers no longer works with Drover.
name: Latest releases

on:
  schedule:
    - cron: "17 5 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  latest:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    env:
      DROVER_TEST_TIMEOUT_SCALE: "2"
    steps:
      - uses: actions/checkout@v4
        with:
          # The job runs releases that nobody has reviewed yet.
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: actions/setup-go@v5
        with:
          go-version: stable
          cache: false
      - run: npm ci
      - run: npm run test:latest
