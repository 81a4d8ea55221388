name: checks
on:
  push:
    branches: ["**"]
  pull_request:
  # release.yml calls this for a tag.
  workflow_call:
permissions:
  contents: read
jobs:
  amd64:
    name: ${{ matrix.part }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - part: static checks and long tier
            command: npm run lint && npm run typecheck && npm run test:long
          - part: quick tier on a bare Debian
            command: npm run setup && npm run test:bare -- 'npm ci && npm test'
          - part: fixed set
            command: npm run setup && npm test -- --fixed
          - part: slice 1
            command: npm run setup && npm test -- --slice 1
          - part: slice 2
            command: npm run setup && npm test -- --slice 2
          - part: slice 3
            command: npm run setup && npm test -- --slice 3
          - part: slice 4
            command: npm run setup && npm test -- --slice 4
          - part: slice 5
            command: npm run setup && npm test -- --slice 5
          - part: slice 6
            command: npm run setup && npm test -- --slice 6
          - part: slice 7
            command: npm run setup && npm test -- --slice 7
          - part: slice 8
            command: npm run setup && npm test -- --slice 8
          - part: slice 9
            command: npm run setup && npm test -- --slice 9
          - part: slice 10
            command: npm run setup && npm test -- --slice 10
          - part: slice 11
            command: npm run setup && npm test -- --slice 11
          - part: slice 12
            command: npm run setup && npm test -- --slice 12
          - part: slice 13
            command: npm run setup && npm test -- --slice 13
          - part: slice 14
            command: npm run setup && npm test -- --slice 14
          - part: slice 15
            command: npm run setup && npm test -- --slice 15
    runs-on: ubuntu-24.04
    timeout-minutes: 35
    # The tests need root on Debian 12, and make namespaces.
    container:
      image: node:20-bookworm
      options: --privileged
      volumes: ["/lib/modules:/lib/modules:ro", "/etc/modprobe.d:/runner/modprobe.d"]
    steps:
      - uses: actions/checkout@v4
        with:
          # Some tests build the released versions.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
      - run: git config --global --add safe.directory '*'
      # Isolation and Kubernetes need this module, which the runner does not load.
      - run: apt-get update -qq && apt-get install -y -qq kmod && modprobe br_netfilter
      # Two tests need a kernel without WireGuard. The kernel's own device is tested in an emulator.
      - run: echo 'install wireguard /bin/false' > /runner/modprobe.d/starling.conf
      - run: npm ci
      - run: LAB_SEEN_CODES=/tmp/seen-codes bash -c "$COMMAND"
        env:
          COMMAND: ${{ matrix.command }}
      - uses: actions/upload-artifact@v4
        with:
          name: seen-codes-${{ strategy.job-index }}
          path: /tmp/seen-codes
          if-no-files-found: ignore
  problems:
    name: each problem was caused by some test
    needs: amd64
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          pattern: seen-codes-*
      - run: npm ci && npx node test/problem-coverage.ts seen-codes-*/seen-codes
  arm64:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - run: npm ci && npm test && npm run test:long
