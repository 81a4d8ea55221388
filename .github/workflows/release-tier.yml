name: release tier
on: workflow_call
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    container:
      image: node:20-bookworm
      options: --privileged
      volumes: ["/lib/modules:/lib/modules:ro"]
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      - run: apt-get update -qq && apt-get install -y -qq kmod && modprobe br_netfilter
      - run: npm ci
      # It runs `npm run release`, so a tag publishes the very files that were tested.
      - run: npm run test:release
      - uses: actions/upload-artifact@v4
        if: github.ref_type == 'tag'
        with:
          name: release
          path: release/
