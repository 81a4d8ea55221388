name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  swarm:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v4
      - run: npm ci
      # Each night begins with the seed after the last one's.
      - run: npm run sim -- --swarm 1000 --seed "${GITHUB_RUN_NUMBER}000"
  properties:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - run: npm ci
      # Far apart, because the tests of decoders count up from it.
      - run: SEED="${GITHUB_RUN_NUMBER}0000" npm test
      - run: SEED="${GITHUB_RUN_NUMBER}0000" npm run test:long
  release-tier:
    uses: ./.github/workflows/release-tier.yml
