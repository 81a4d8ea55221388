/** Unpacks Debian's current kernel for the tests that boot it. Installing it would change how this machine boots. */

import { mkdir, readdir } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { run } from '../simulations/lab/programs.ts'
import { retryDownload } from './download.ts'

export interface StockKernel {
  /** As `uname -r` prints it. */
  readonly release: string
  /** Contains boot/ and lib/modules/. */
  readonly root: string
}

const root = join(import.meta.dirname, '../node_modules/.cache/stock-kernel')

/** Downloads it on first use. Rejects if that fails. */
export async function stockKernel(): Promise<StockKernel> {
  await mkdir(dirname(root), { recursive: true })
  // Several tests may ask at once, and an interrupted run must not leave half a kernel in its place.
  const script = `
    [ ! -e "$0" ] || exit 0
    rm -rf "$0.draft"; mkdir "$0.draft"; cd "$0.draft"
    # Debian removes superseded kernels, so old lists may name one that is gone.
    apt-get -qq update || true
    package=$(apt-cache depends linux-image-amd64 | grep -om 1 'linux-image-[0-9].*')
    apt-get -qq -o APT::Sandbox::User=root download "$package"
    dpkg-deb --extract ./*.deb .
    rm ./*.deb
    [ -d lib ] || ln -s usr/lib lib
    depmod --basedir . "\${package#linux-image-}"
    mv "$0.draft" "$0"`
  await retryDownload("Debian's kernel", () =>
    run(['flock', `${root}.lock`, 'sh', '-ec', script, root], { timeoutMs: 600_000 }),
  )
  const [release = ''] = await readdir(join(root, 'lib/modules'))
  return { release, root }
}
