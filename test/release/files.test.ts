/** Checks the files of a release with the programs that users give them to. */

import assert from 'node:assert/strict'
import { mkdtemp, readdir, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { describe, it } from 'node:test'
import { platforms } from '../../packaging/native.ts'
import { Dockerd } from '../../simulations/lab/dockerd.ts'
import { run } from '../../simulations/lab/programs.ts'
import { version } from '../../src/config/version.ts'
import { readCodeBlockFromGuide } from '../runtimes/guide.ts'
import { debPathFor, imageArchivePath, releaseDirectory, tarballPathFor } from './files.ts'

const architectures = platforms.map(({ architecture }) => architecture)

describe('the release', () => {
  it('has a checksum for each of its files', async () => {
    const packages = architectures.flatMap((each) => [debPathFor(each), tarballPathFor(each)])
    const names = [...packages, imageArchivePath, 'starling.yaml']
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

  it("gives Docker the manifest's image by the manual's command, with its health check", async (t) => {
    const dockerd = await Dockerd.startIsolated('starling-release')
    t.after(() => dockerd.remove())
    const { docker } = dockerd
    const load = readCodeBlockFromGuide('docs/guides/containers.md', 'Get the image', 1, {
      'skopeo copy': 'skopeo copy --dest-daemon-host "$DOCKER_HOST"',
    })
    await run(['sh', '-ec', load], { cwd: releaseDirectory, env: docker.env })
    const manifest = await readFile(join(releaseDirectory, 'starling.yaml'), 'utf8')
    const [, image = ''] = /image: &image (.*)/.exec(manifest) ?? []
    assert.equal(
      await docker.run('run', '--rm', '--network', 'none', image, '--version'),
      `${version}\n`,
    )
    const check = await docker.run('inspect', '--format', '{{.Config.Healthcheck.Test}}', image)
    assert.match(check, /starling status/)
  })
})
