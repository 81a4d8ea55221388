name: checks
on: [push, pull_request]
permissions:
  contents: read
jobs:
  all:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests need root on Debian 12, and make namespaces.
    container:
      image: node:20-bookworm
      options: --privileged
      volumes: ["/lib/modules:/lib/modules:ro"]
    steps:
      - uses: actions/checkout@v4
        with:
          # Some tests build the released versions.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
      - run: git config --global --add safe.directory '*'
      # Isolation and Kubernetes need this module, which the runner does not load.
      - run: apt-get update -qq && apt-get install -y -qq kmod && modprobe br_netfilter
      - run: .ci/run
  arm64:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - run: npm ci && npm test && npm run test:long
