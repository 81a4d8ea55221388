name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  # Fails within a minute if the tag, package.json and the changelog disagree.
  notes:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - run: npm ci && npm run release:notes
  checks:
    needs: notes
    uses: ./.github/workflows/checks.yml
  release-tier:
    needs: notes
    uses: ./.github/workflows/release-tier.yml
  publish:
    needs: [checks, release-tier]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: npm ci && npm run --silent release:notes > "$RUNNER_TEMP/notes.md"
      - uses: actions/download-artifact@v4
        with:
          name: release
          path: release
      # The image comes first, because the notes and the manifest name it.
      - run: |
          npm run release:push
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file "$RUNNER_TEMP/notes.md" release/*
        env:
          GITHUB_TOKEN: ${{ github.token }}
