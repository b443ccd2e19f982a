name: Test

on:
  push:
    branches: ["**"]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v4
        with:
          # The history says which suites have changed, and whose turn it is.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/in-debian .ci/run
        env:
          KNOT_BASE: ${{ github.event.pull_request.base.sha || github.event.before }}
          # Enough for every suite.
          KNOT_MINUTES: "220"
