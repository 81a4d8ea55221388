/** Faults caused by other devices on the LAN, which take a host's IP address, copy its identity or attack it. */

import { spawn } from 'node:child_process'
import { lstatSync } from 'node:fs'
import { cp, mkdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { type AttackerConfig, attackFinishedMessage } from '../../hostile/attacker-config.ts'
import { poll } from '../../lab/poll.ts'
import { stopProcess } from '../../lab/programs.ts'
import { ForeignLanDevice } from '../foreign-lan-device.ts'
import { type FaultInjector, faultActivationTimeoutMs } from './fault.ts'

const port = 7871
const attackProgram = new URL('../../hostile/attack.ts', import.meta.url).pathname
/** The attacks to choose from. They are mild: the attacker gains nothing, and the victims suffer little harm. */
const attacks = [
  'oversized-messages',
  'truncated-messages',
  'nested-messages',
  'random-bytes',
  'slow-reader',
  'endless-streams',
  'idle-sockets',
  'socket-storm',
]
/** The LAN addresses of a cloned agent and of an attacker, derived from the fault's id. */
const cloneAddress = (id: number): string => `192.168.77.${120 + (id % 60)}`
const attackerAddress = (id: number): string => `192.168.77.${180 + (id % 60)}`

export const causeHostAddressConflict: FaultInjector = async ({ cluster, fault, host }) => {
  const thief = await ForeignLanDevice.connect(cluster, fault.id, [host.address])
  return async () => {
    const count = await thief.sentFrameCount()
    await thief.remove()
    return { what: 'frames of the other one', count }
  }
}

export const startHostileMember: FaultInjector = async ({ cluster, fault, hosts }) => {
  const address = attackerAddress(fault.id)
  const attacker = await ForeignLanDevice.connect(cluster, fault.id, [address])
  const config: AttackerConfig = {
    attack: attacks[Math.floor(fault.share * attacks.length)] ?? '',
    cluster: 'starling',
    port,
    clusterKey: undefined,
    token: undefined,
    addresses: [address],
    victims: hosts.map((each) => ({ name: each.name, address: each.address })),
  }
  const words = ['netns', 'exec', attacker.namespace, process.execPath, attackProgram]
  const child = spawn('ip', [...words, JSON.stringify(config)], {
    stdio: ['pipe', 'pipe', 'ignore'],
  })
  let isDone = false
  createInterface({ input: child.stdout }).on('line', (line) => {
    if (line === attackFinishedMessage) isDone = true
  })
  return async () => {
    const count = await attacker.sentFrameCount()
    await stopProcess(child, 'SIGKILL')
    await attacker.remove()
    return { what: `frames of ${config.attack}${isDone ? '' : ', not done'}`, count }
  }
}

/** Starts a second agent, on a separate host, with a copy of this host's state and identity. */
export const startAgentWithCopiedIdentity: FaultInjector = async ({ cluster, fault, host }) => {
  const copy = join(cluster.project.directory, `copy${fault.id}`)
  await mkdir(copy, { mode: 0o700 })
  // Skip the socket that locks the state directory, because Node cannot copy sockets.
  const isFile = (path: string) => !lstatSync(path).isSocket()
  await cp(host.stateDirectory, copy, { recursive: true, filter: isFile })
  const twin = `${cluster.project.name}_twin${fault.id}`
  const network = ['--network', `${cluster.project.name}_lan`, '--ip', cloneAddress(fault.id)]
  const rights = ['--cap-drop', 'ALL', '--cap-add', 'NET_ADMIN', '--read-only']
  const mounts = ['--tmpfs', '/run/starling', '--volume', `${copy}:/var/lib/starling`]
  const variables = [
    'STARLING_SEED=host',
    `STARLING_NAME=${host.name}`,
    'STARLING_ADMIT_ANYONE=true',
  ]
  const settings = variables.flatMap((each) => ['--env', each])
  const sysctl = ['--sysctl', 'net.ipv4.ip_forward=1']
  const options = [...network, ...rights, ...mounts, ...settings, ...sysctl]
  await cluster.docker.run('run', '--detach', '--name', twin, ...options, cluster.project.image)
  return async () => {
    const log = async () => (await cluster.docker.runAllowingFailure(['logs', twin])).stderr
    const gaveWay = await poll(
      async () => (await log()).includes('duplicate-identity'),
      faultActivationTimeoutMs,
    )
    await cluster.docker.run('rm', '--force', twin)
    await rm(copy, { recursive: true })
    return { what: 'the twin gave way', count: gaveWay ? 1 : 0 }
  }
}
