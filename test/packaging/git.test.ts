/**
 * Tests an installation from a git URL: npm clones the repository, installs its dependencies, and packs what `prepare`
 * builds.
 */

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { cp, mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { promisify } from 'node:util'
import { version } from '../../src/config/version.ts'

const run = promisify(execFile)
const project = join(import.meta.dirname, '../..')
const timeout = 5 * 60_000

const author = ['-c', 'user.name=test', '-c', 'user.email=test@starling.invalid']
const git = (words: readonly string[], cwd: string) => run('git', [...author, ...words], { cwd })
const commitAll = async (repository: string) => {
  await git(['add', '--all'], repository)
  await git(['commit', '--quiet', '-m', 'all'], repository)
}

describe('starling from a git URL', () => {
  let directory: string
  let url: string

  /** Runs npm as a user does, without the variables that `npm test` sets. */
  const npm = (words: readonly string[], cwd: string) => {
    const own = Object.entries(process.env).filter(([name]) => !/^npm_/i.test(name))
    const quiet = ['--no-audit', '--no-fund', '--prefer-offline']
    return run('npm', [...words, ...quiet], { cwd, env: Object.fromEntries(own), timeout })
  }

  before(async () => {
    directory = await mkdtemp(join(tmpdir(), 'starling-git-'))
    const repository = join(directory, 'repository')
    const isSource = (from: string) => !['.git', 'dist', 'node_modules'].includes(basename(from))
    await cp(project, repository, { recursive: true, filter: isSource })
    await git(['init', '--quiet'], repository)
    await commitAll(repository)
    url = `git+file://${repository}`
  })
  after(() => rm(directory, { recursive: true, force: true }))

  it('is installed with its command', async () => {
    const home = join(directory, 'home')
    await mkdir(home)
    await writeFile(join(home, 'package.json'), '{"private":true}')
    await npm(['install', url], home)
    const program = join(home, 'node_modules/.bin/starling')
    assert.equal((await run(process.execPath, [program, '--version'])).stdout, `${version}\n`)
  })

  it('is refused with --global, which npm cannot do, and the message names another way', async () => {
    // npm refuses only after all packages are installed, which takes long enough without --global.
    const repository = join(directory, 'repository')
    await git(['checkout', '--quiet', '-b', 'alone'], repository)
    const manifest = join(repository, 'package.json')
    const { dependencies, devDependencies, ...alone } = JSON.parse(await readFile(manifest, 'utf8'))
    await writeFile(manifest, JSON.stringify(alone))
    await rm(join(repository, 'package-lock.json'))
    await commitAll(repository)
    const prefix = join(directory, 'global')
    const refused = await npm(
      ['install', '--global', '--prefix', prefix, `${url}#alone`],
      directory,
    ).then(
      () => '',
      ({ stderr }: { stderr: string }) => stderr,
    )
    assert.match(refused, /npm pack the URL, then npm install --global the tarball/)
  })
})
