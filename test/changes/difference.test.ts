/** Tests, in small repositories of its own, which files count as changed. */

import assert from 'node:assert/strict'
import { mkdtempDisposableSync, renameSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, it } from 'node:test'
import { git, readDifference } from './difference.ts'

const page = '# Title\n\nSome words.\n\n    starling up\n    starling status\n\nMore words.\n'

describe('the difference', () => {
  let directory: ReturnType<typeof mkdtempDisposableSync>
  let root = ''
  const write = (file: string, text = file): void => writeFileSync(join(root, file), text)
  const runGit = (...words: string[]): string =>
    git(root, '-c', 'user.name=test', '-c', 'user.email=test@example.test', ...words) ??
    assert.fail(`git ${words.join(' ')}`)
  const commit = (): void => {
    runGit('add', '--all')
    runGit('commit', '--no-gpg-sign', '--message=step')
  }
  const filesSince = (base?: string) => {
    const difference = readDifference(root, base)
    return typeof difference === 'string' ? assert.fail(difference) : difference.files
  }
  const pathsSince = (base?: string): string[] =>
    filesSince(base)
      .map(({ path }) => path)
      .sort()

  beforeEach(() => {
    directory = mkdtempDisposableSync(join(tmpdir(), 'starling-difference-'))
    root = directory.path
    runGit('init', '--initial-branch=main')
    write('old')
    write('page.md', page)
    write('.gitignore', 'ignored\n')
    commit()
  })
  afterEach(() => directory.remove())

  it('has committed, edited and new files, and both names of a moved one', () => {
    renameSync(join(root, 'old'), join(root, 'moved'))
    commit()
    write('page.md')
    write('néw file')
    write('ignored')
    assert.deepEqual(pathsSince('HEAD^'), ['moved', 'néw file', 'old', 'page.md'])
    assert.deepEqual(pathsSince('HEAD^..HEAD'), ['moved', 'old'])
  })

  it('begins where the branch was created, or where it left origin/main', () => {
    for (const file of ['first', 'second']) {
      write(file)
      commit()
    }
    assert.deepEqual(pathsSince(), ['first', 'second'])
    runGit('update-ref', 'refs/remotes/origin/main', 'HEAD^')
    assert.deepEqual(pathsSince(), ['second'])
  })

  for (const [what, from, to, isProseOnly] of [
    ['a sentence', 'Some words.', 'Other words.', true],
    ['a command', 'starling up', 'starling down', false],
    ['a heading', '# Title', '# Name', false],
    ['the empty line before a block', 'words.\n\n ', 'words.\n ', false],
  ] as const) {
    it(`counts a change of ${what} as ${isProseOnly ? 'only' : 'more than'} prose`, () => {
      write('page.md', page.replace(from, to))
      assert.deepEqual(filesSince('HEAD'), [{ path: 'page.md', isProseOnly }])
    })
  }

  it('refuses an unknown commit', () => {
    assert.equal(
      readDifference(root, 'nonsense'),
      "git knows no commit 'nonsense': fetch it, or name another",
    )
  })
})
