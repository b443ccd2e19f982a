name: Packages

on:
  push:
    tags: ["**"]

permissions:
  contents: read

jobs:
  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: .ci/in-debian sh -ec 'rustup target add aarch64-unknown-linux-gnu && .ci/package'
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: target/packages
          if-no-files-found: error
