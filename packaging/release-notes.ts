/** Makes a release's notes from its section of the changelog. */

import type { Repository } from './repository.ts'

interface Release {
  readonly version: string
  readonly tag: string
  readonly changelog: string
  readonly repository: Repository
}

/** Throws if the tag, the version and the changelog disagree. */
export function releaseNotes({ version, tag, changelog, repository }: Release): string {
  if (tag !== `v${version}`)
    throw new Error(`the tag is ${tag}, but package.json has version ${version}: tag v${version}`)
  // A candidate would become the latest release, and dpkg would rank it above the final version.
  if (!/^\d+\.\d+\.\d+$/.test(version))
    throw new Error(`only final versions are published, not ${version}: leave out the suffix`)
  const section = changelog.split(/^## /m).find((each) => each.startsWith(`${version} `))
  const [heading = '', ...lines] = section?.split('\n') ?? []
  if (!/\(\d{4}-\d\d-\d\d\)$/.test(heading))
    throw new Error(`CHANGELOG.md has no dated section: write "## ${version} (YYYY-MM-DD)"`)
  const notes = [
    lines.join('\n').trim(),
    'To [upgrade](docs/guides/upgrade.md), read what changes first. To start a cluster on a host with Docker:',
    `    docker run --rm --network host -v /var/run/docker.sock:/var/run/docker.sock ${repository.image}:${version} up\n`,
  ].join('\n\n')
  // A release's page keeps line breaks, and is not beside the files that the links name.
  return notes
    .replace(/\n {2}(?=[^\s-])/g, ' ')
    .replace(/]\((?!\w+:)/g, `](${repository.url}/blob/${tag}/`)
}
