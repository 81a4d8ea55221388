/** Unpacks Debian's packages of any release and architecture into a directory, without running their scripts. */

import { execFile } from 'node:child_process'
import { createHash } from 'node:crypto'
import { existsSync } from 'node:fs'
import { mkdir, mkdtemp, rename, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { retryDownload } from '../setup/download.ts'

interface Wanted {
  readonly suite: 'bullseye' | 'bookworm' | 'trixie'
  /** By default, this machine's. */
  readonly architecture?: 'amd64' | 'arm64'
  /** Their dependencies come with them, but Debian's essential packages do not. */
  readonly packages: readonly string[]
  /** A new directory that gets copies of the package files. */
  readonly keepIn?: string
}

const cache = join(import.meta.dirname, '../node_modules/.cache/debian')

/** Downloads them on first use. Callers share the directory, so they must not change it. */
export async function debianRoot(wanted: Wanted): Promise<string> {
  const digest = createHash('sha256').update(wanted.packages.join()).digest('hex').slice(0, 12)
  const root = join(cache, `${wanted.suite}-${architectureOf(wanted)}-${digest}`)
  if (existsSync(root)) return root
  await mkdir(cache, { recursive: true })
  // Neither an interrupted run nor a second one at the same time may leave half a system in its place.
  const draft = await mkdtemp(`${root}.`)
  try {
    await unpackDebian(wanted, draft)
    await rename(draft, root).catch((thrown) => {
      if (!existsSync(root)) throw thrown
    })
  } finally {
    await rm(draft, { recursive: true, force: true })
  }
  return root
}

/** Takes today's versions, with Debian's security updates. Replaces whatever `root` contains. */
export async function unpackDebian(wanted: Wanted, root: string): Promise<void> {
  const words = [
    ...['--quiet', '--variant=extract', '--mode=chrootless', '--skip=check/qemu'],
    `--architectures=${architectureOf(wanted)}`,
    `--include=${wanted.packages.join()}`,
    ...(wanted.keepIn
      ? [`--extract-hook=install -D -t '${wanted.keepIn}' "$1"/var/cache/apt/archives/*.deb`]
      : []),
    ...[wanted.suite, root],
  ]
  await retryDownload(`packages of Debian ${wanted.suite}`, async () => {
    await rm(root, { recursive: true, force: true })
    await promisify(execFile)('mmdebstrap', words)
  })
}

const architectureOf = ({ architecture }: Wanted): string =>
  architecture ?? (process.arch === 'x64' ? 'amd64' : process.arch)
