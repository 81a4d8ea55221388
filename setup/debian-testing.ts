/**
 * Installs Debian's testing suite, because no stable release has Docker 28. apt needs the system whole, with its
 * packages configured.
 */

import { createHash } from 'node:crypto'
import { mkdir } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { run } from '../simulations/lab/programs.ts'
import { retryDownload } from './download.ts'

const packages = [
  ...['systemd', 'dbus', 'apt', 'hostname', 'mount', 'iproute2', 'procps', 'nftables', 'iptables'],
  ...['docker.io', 'docker-cli', 'ufw', 'firewalld', 'wireguard-go', 'wireguard-tools'],
  ...['openssh-server', 'openssh-client'],
]

/** Returns the system's root directory, which it downloads on first use. Callers share it, and must not change it. */
export async function debianTesting(): Promise<string> {
  const digest = createHash('sha256').update(packages.join()).digest('hex').slice(0, 12)
  const root = join(import.meta.dirname, `../node_modules/.cache/debian/forky-${digest}`)
  await mkdir(dirname(root), { recursive: true })
  // A mirror's index of this suite expires within days, so follow this machine's choice of whether to accept that.
  const validity = (await run(['apt-config', 'dump', 'Acquire::Check-Valid-Until'])).trim()
  const options = [
    ...['--quiet', '--variant=essential', '--format=directory', `--include=${packages.join()}`],
    ...['force-unsafe-io', 'path-exclude=/usr/share/locale/*', 'path-exclude=/usr/share/man/*'].map(
      (option) => `--dpkgopt=${option}`,
    ),
    ...(validity ? [`--aptopt=${validity}`] : []),
  ]
  // Several tests may ask at once, and an interrupted run must not leave half a system in place.
  const script =
    '[ -e "$0" ] || { rm -rf --one-file-system "$0.draft"; mmdebstrap "$@" forky "$0.draft" && mv "$0.draft" "$0"; }'
  await retryDownload('Debian testing', () =>
    run(['flock', `${root}.lock`, 'sh', '-c', script, root, ...options], { timeoutMs: 600_000 }),
  )
  return root
}
