/**
 * Implements the workflow's steps around `npm run release`. `npm run release:notes` prints the notes, and
 * `npm run release:push [DIRECTORY]` pushes the image to the repository's registry.
 */

import { spawnSync } from 'node:child_process'
import { mkdtemp, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { errorMessageOf } from '../src/ports/errors.ts'
import { manifestOf } from './manifest.ts'
import { releaseNotes } from './release-notes.ts'
import { type Repository, repositoryOf } from './repository.ts'

const project = join(import.meta.dirname, '..')
const { version } = await manifestOf(project)
const [step, directory = join(project, 'release')] = process.argv.slice(2)

try {
  const repository = repositoryOf(process.env)
  if (!repository)
    throw new Error('set GITHUB_SERVER_URL and GITHUB_REPOSITORY, as a workflow does')
  await (step === 'push' ? pushImage : printNotes)(repository)
} catch (thrown) {
  console.error(`release: ${errorMessageOf(thrown)}`)
  process.exitCode = 1
}

async function printNotes(repository: Repository): Promise<void> {
  const changelog = await readFile(join(project, 'CHANGELOG.md'), 'utf8')
  const tag = requireVariable('GITHUB_REF_NAME')
  process.stdout.write(releaseNotes({ version, tag, changelog, repository }))
}

async function pushImage({ registry, image }: Repository): Promise<void> {
  const name = `${image}:${version}`
  const manifest = await readFile(join(directory, 'starling.yaml'), 'utf8').catch(() => '')
  if (!manifest.includes(` ${name}\n`))
    throw new Error(`${directory} has no release for ${name}: run npm run release`)
  run(['sha256sum', '--check', '--quiet', 'SHA256SUMS'])
  const secrets = await mkdtemp(join(tmpdir(), 'starling-push-'))
  const authFile = `--authfile=${join(secrets, 'auth.json')}`
  try {
    const user = `--username=${requireVariable('GITHUB_ACTOR')}`
    run(
      ['skopeo', 'login', authFile, user, '--password-stdin', registry],
      requireVariable('GITHUB_TOKEN'),
    )
    // A conversion would drop the image's health check.
    const copy = ['skopeo', 'copy', authFile, '--quiet', '--all', '--preserve-digests']
    run([...copy, `oci-archive:starling-${version}.oci.tar`, `docker://${name}`])
  } finally {
    await rm(secrets, { recursive: true })
  }
  console.log(`release: pushed ${name}`)
}

function requireVariable(name: string): string {
  const value = process.env[name]
  if (!value) throw new Error(`set ${name}, as the workflow does`)
  return value
}

function run([program = '', ...words]: readonly string[], input = ''): void {
  const { pid, status, stderr } = spawnSync(program, words, {
    cwd: directory,
    input,
    encoding: 'utf8',
  })
  if (!pid) throw new Error(`${program} is missing: install it`)
  if (status !== 0) throw new Error(`${program} ${words[0]} failed: ${stderr.trim()}`)
}
