/** Checks the files of a release with the programs that users give them to. */

import assert from 'node:assert/strict'
import { mkdtemp, readdir, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { describe, it } from 'node:test'
import { platforms } from '../../packaging/native.ts'
import { repositoryOf } from '../../packaging/repository.ts'
import type { Component } from '../../packaging/sbom.ts'
import { Dockerd } from '../../simulations/lab/dockerd.ts'
import { run } from '../../simulations/lab/programs.ts'
import { version } from '../../src/config/version.ts'
import { readCodeBlockFromGuide } from '../runtimes/guide.ts'
import {
  debPathFor,
  imageArchivePath,
  releaseDirectory,
  sbomPath,
  tarballPathFor,
} from './files.ts'

const architectures = platforms.map(({ architecture }) => architecture)

describe('the release', () => {
  it('has a checksum for each of its files', async () => {
    const packages = architectures.flatMap((each) => [debPathFor(each), tarballPathFor(each)])
    const names = [...packages, imageArchivePath, sbomPath, 'starling.yaml']
      .map((path) => basename(path))
      .sort()
    const checked = await run(['sha256sum', '--check', 'SHA256SUMS'], { cwd: releaseDirectory })
    assert.equal(checked, names.map((name) => `${name}: OK\n`).join(''))
    assert.deepEqual((await readdir(releaseDirectory)).sort(), ['SHA256SUMS', ...names])
  })

  it('needs no newer glibc and libstdc++ than those of RHEL 8', async (t) => {
    const cwd = await mkdtemp(join(tmpdir(), 'starling-release-'))
    t.after(() => rm(cwd, { recursive: true }))
    for (const each of architectures) await run(['tar', '-xf', tarballPathFor(each)], { cwd })
    const read =
      'find . -type f \\( -name node -o -name "*.node" \\) -exec readelf --version-info {} +'
    const listed = await run(['sh', '-c', read], { cwd })
    const newest = (pattern: RegExp) => Math.max(...(listed.match(pattern) ?? []).map(Number))
    assert.equal(newest(/(?<=Name: GLIBC_2\.)\d+/g), 28, 'install.md states this version')
    assert.ok(newest(/(?<=Name: GLIBCXX_3\.4\.)\d+/g) <= 25)
  })

  it('has one image for both architectures', async () => {
    const index = await run(['skopeo', 'inspect', '--raw', `oci-archive:${imageArchivePath}`])
    const { manifests } = JSON.parse(index) as { manifests: { platform: object }[] }
    assert.deepEqual(
      manifests.map(({ platform }) => platform),
      architectures.map((architecture) => ({ os: 'linux', architecture })),
    )
  })

  it('lists the components that it ships, and no tool of the build', async () => {
    const { components } = JSON.parse(await readFile(sbomPath, 'utf8')) as {
      components: Component[]
    }
    const listed = components.map((each) => `${each.name} ${each.version}`)
    const licences = await run([
      'tar',
      '-xOf',
      tarballPathFor('amd64'),
      '--wildcards',
      '*/dist/THIRD-PARTY-LICENSES.txt',
    ])
    const bundled = licences.match(/(?<=^|-{78}\n\n)\S+ \d\S+(?= \()/g) ?? []
    assert.ok(bundled.length > 50)
    for (const each of [...bundled, `node ${process.versions.node}`])
      assert.ok(listed.includes(each), each)
    const countOf = (name: string) => components.filter((each) => each.name === name).length
    // Debian's packages count for each processor, and nft comes in two versions.
    assert.deepEqual(
      ['netlink', 'libc6-dev', 'wireguard-go', 'nftables', 'bash', 'typescript'].map(countOf),
      [1, 1, 2, 4, 0, 0],
    )
  })

  it("names the repository's image in the manifest and in the archive", async () => {
    const image = `${repositoryOf(process.env)?.image ?? 'starling'}:${version}`
    const manifest = await readFile(join(releaseDirectory, 'starling.yaml'), 'utf8')
    assert.equal(/image: &image (.*)/.exec(manifest)?.[1], image)
    assert.ok((await run(['tar', '-xOf', imageArchivePath, 'index.json'])).includes(`${image}"`))
  })

  it("gives Docker the image by the manual's command, with its health check", async (t) => {
    const dockerd = await Dockerd.startIsolated('starling-release')
    t.after(() => dockerd.remove())
    const { docker } = dockerd
    const load = readCodeBlockFromGuide('docs/guides/containers.md', 'Get the image', 1, {
      'skopeo copy': 'skopeo copy --dest-daemon-host "$DOCKER_HOST"',
    })
    await run(['sh', '-ec', load], { cwd: releaseDirectory, env: docker.env })
    const image = `starling:${version}`
    assert.equal(
      await docker.run('run', '--rm', '--network', 'none', image, '--version'),
      `${version}\n`,
    )
    const check = await docker.run('inspect', '--format', '{{.Config.Healthcheck.Test}}', image)
    assert.match(check, /starling status/)
  })
})
