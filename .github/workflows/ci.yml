# NOT YET RUN ON GITHUB.  actionlint accepts this file (`make lint-workflow`), and its commands pass on Debian 12.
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
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # The tests expect Debian's releases of ZooKeeper, etcd and NATS.  Labs need namespaces and nftables.
    container:
      image: debian:12
      options: --privileged --init
    steps:
      - name: Install what the README asks for
        run: apt-get update && apt-get install --yes --no-install-recommends ca-certificates git make python3-venv
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Run both tiers of tests
        run: git config --global --add safe.directory "$PWD" && .ci/run
