/** Finds the host's container runtimes, and connects each with the command that a person would type. */

import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { inspect } from '../../adapters/cni/installation.ts'
import { EngineError, engineAt } from '../../adapters/docker/engine.ts'
import type { Config } from '../../config/config.ts'
import { reasonOf } from '../../ports/thrown.ts'
import { ipamDriver } from '../docker-network.ts'

export type Runtime = { readonly name: string } & (
  | { readonly command: readonly string[] }
  | { readonly skipped: string }
)

const network = 'starling'

export async function findRuntimes(config: Config): Promise<Runtime[]> {
  if (config.bridge === '') return []
  const podman = isInstalled('podman') && {
    name: 'podman',
    command: ['podman', 'network', network],
  }
  return [await findDocker(config), podman, await findCni(config)].filter((each) => each !== false)
}

async function findDocker({ dockerPlugin }: Config): Promise<Runtime | false> {
  const name = 'Docker'
  const host = process.env.DOCKER_HOST || 'unix:///var/run/docker.sock'
  // podman can answer at Docker's socket, but has no IPAM drivers.
  if (isInstalled('podman') && !isInstalled('dockerd')) return false
  try {
    const networks = await engineAt(host).networks()
    if (!dockerPlugin) return { name, skipped: 'the setting dockerPlugin is off' }
    // The bridge can have only one network.
    const own = networks.find((each) => each.ipamDriver === ipamDriver)
    return { name, command: ['docker', 'network', own?.name ?? network] }
  } catch (thrown) {
    if (!(thrown instanceof EngineError)) throw thrown
    return (
      isInstalled('dockerd') && {
        name,
        skipped: 'dockerd does not answer; start it, and run starling up again',
      }
    )
  }
}

async function findCni({ cni }: Config): Promise<Runtime | false> {
  const name = 'CNI'
  if (cni || !['containerd', 'crio', 'nomad', 'podman'].some(isInstalled)) return false
  const found = await inspect({ confDir: '/etc/cni/net.d' }).catch(reasonOf)
  if (typeof found === 'string') return { name, skipped: found }
  const [first] = found.files
  if (found.lack !== '') return { name, skipped: found.lack }
  // Runtimes use the first file, so ours could take containers away from another network.
  if (found.ours.length === 0 && first)
    return {
      name,
      skipped: `${first} is another network; to add starling's, run starling cni install`,
    }
  if (found.ours.length === 0) return { name, command: ['cni', 'install'] }
  // The operator may have edited the network, which `cni install` would write again.
  const advice = found.plugin === 'same' ? '' : '; to update its plugin, run starling cni install'
  return { name, skipped: `${found.ours[0]} exists${advice}` }
}

const isInstalled = (program: string): boolean =>
  [...(process.env.PATH ?? '').split(delimiter), '/usr/sbin'].some((directory) =>
    existsSync(join(directory, program)),
  )

/** Resolves with what the command printed, on one line, without details that need no action. */
export function connect(
  command: readonly string[],
  { socket }: Config,
): Promise<{ isDone: boolean; text: string }> {
  const words = [process.argv[1] ?? '', ...command, '--socket', socket]
  return new Promise((resolve) => {
    execFile(process.execPath, words, (error, out, complaint) => {
      const lines = `${out}${complaint}`
        .replace(/^starling: /gm, '')
        .trim()
        .split('\n')
      resolve({
        isDone: error === null,
        text: lines.filter((line) => !/^CNI \d| at CHECK/.test(line)).join('; '),
      })
    })
  })
}
