/** Pins the runtimes that `npm run test:runtimes` takes from conda-forge, because Debian has other versions. */

import { execFileSync } from 'node:child_process'
import { globSync } from 'node:fs'
import { join } from 'node:path'
import { retryDownload } from './download.ts'
import { isThere } from './machine.ts'

const versions: Readonly<Record<string, string>> = {
  'kubernetes-server': '1.34.3',
  'kubernetes-node': '1.34.3',
  'kubernetes-client': '1.34.3',
  etcd: '3.4.16',
  nomad: '1.11.3',
  podman: '5.8.2',
  netavark: '1.17.2',
  'docker-compose': '5.5.1',
  grpcurl: '1.9.3',
  traefik: '3.7.1',
}

export const runtimesDirectory = join(import.meta.dirname, '../node_modules/.cache/runtimes')
export const oldNodeDirectory = `${runtimesDirectory}-node-12`
export const compose2Directory = `${runtimesDirectory}-compose-2`

/** Returns what went wrong, or undefined once all are installed. */
export const installRuntimes = async (): Promise<string | undefined> =>
  (await install(runtimesDirectory, versions)) ??
  (await install(compose2Directory, { 'docker-compose': '2.40.1' })) ??
  install(oldNodeDirectory, { nodejs: '12.22.6' })

async function install(directory: string, wanted: typeof versions): Promise<string | undefined> {
  const pins = Object.entries(wanted)
  const cwd = join(directory, 'conda-meta')
  if (pins.every((pin) => globSync(`${pin.join('-')}-*.json`, { cwd }).length > 0)) return undefined
  if (!isThere('micromamba'))
    return 'micromamba is missing, which installs the runtimes: see mamba.readthedocs.io'
  const packages = pins.map((pin) => pin.join('='))
  console.error(`setup: installing by micromamba: ${packages.join(', ')}`)
  const channel = ['--override-channels', '--channel', 'conda-forge']
  const words = ['create', '--yes', '--quiet', '--prefix', directory, ...channel]
  return retryDownload('the runtimes', async () =>
    execFileSync('micromamba', [...words, ...packages], { stdio: 'inherit' }),
  ).then(
    () => undefined,
    () => 'micromamba could not install the runtimes',
  )
}
