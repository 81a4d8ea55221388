/** Unpacks Debian's current kernel for the tests that boot it. Installing it would change how this machine boots. */

import { execFileSync } from 'node:child_process'
import { globSync, mkdirSync, renameSync, rmSync } from 'node:fs'
import { basename, join } from 'node:path'
import { path } from './machine.ts'

export interface StockKernel {
  /** As `uname -r` prints it. */
  readonly release: string
  /** Contains boot/ and lib/modules/. */
  readonly root: string
}

const root = join(import.meta.dirname, '../node_modules/.cache/stock-kernel')

/** Downloads it on first use. Throws if that fails. */
export function stockKernel(): StockKernel {
  const release = releaseIn(root)
  if (release) return { release, root }
  // An interrupted run must not leave half a kernel in its place.
  const draft = `${root}.draft`
  for (const each of [root, draft]) rmSync(each, { recursive: true, force: true })
  mkdirSync(draft, { recursive: true })
  const script = `
    # Debian removes superseded kernels, so old lists may name one that is gone.
    apt-get -qq update || true
    package=$(apt-cache depends linux-image-amd64 | grep -om 1 'linux-image-[0-9].*')
    apt-get -qq -o APT::Sandbox::User=root download "$package"
    dpkg-deb --extract ./*.deb .
    rm ./*.deb
    [ -d lib ] || ln -s usr/lib lib
    depmod --basedir . "\${package#linux-image-}"`
  execFileSync('sh', ['-ec', script], { cwd: draft, env: { ...process.env, PATH: path } })
  renameSync(draft, root)
  return { release: releaseIn(root), root }
}

const releaseIn = (directory: string): string =>
  basename(globSync('lib/modules/*', { cwd: directory })[0] ?? '')
