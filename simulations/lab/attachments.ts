/**
 * Gives the demo's containers their addresses. It uses CNI's bridge plugin if that is installed, and otherwise the
 * agent's API.
 */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { compileNative } from '../../packaging/native.ts'
import { lacking, textOf } from '../../setup/machine.ts'
import { features } from '../../src/features/features.ts'
import { type CniResult, CniRuntime } from './cni-runtime.ts'
import type { Container } from './container.ts'
import type { LabHost } from './host.ts'
import { addNamespace } from './iproute.ts'
import type { LabConsole } from './lab-console.ts'

export interface ContainerAttacher {
  /** Creates a container with an address of the host's subnet. */
  attach(host: LabHost, id: string): Promise<Container>
  /** Removes the container and releases its address. */
  detach(host: LabHost, id: string): Promise<void>
}

const project = join(import.meta.dirname, '../..')

/**
 * Chooses how containers get their addresses. Uses the CNI plugins if they are installed. Otherwise uses the agent's
 * API, and prints which package is missing.
 */
export async function chooseContainerAttacher(screen: LabConsole): Promise<ContainerAttacher> {
  const missing = lacking(['containernetworking-plugins'])
  if (!features.some(({ title }) => title === 'CNI')) return new ApiAttacher(screen)
  const program = join(project, 'dist/native', `linux-${process.arch}`, 'starling-ipam')
  if (missing.length === 0) {
    if (!existsSync(program)) await compileNative(project, join(project, 'dist/native'))
    return new CniAttacher(screen)
  }
  const packages = missing.map(textOf).join(', ')
  screen.title(`Without CNI's plugins, which ${packages} would bring (npm run setup), by the API:`)
  return new ApiAttacher(screen)
}

class CniAttacher implements ContainerAttacher {
  readonly #screen: LabConsole
  readonly #runtimes = new Map<string, CniRuntime>()
  readonly #results = new Map<string, CniResult>()

  constructor(screen: LabConsole) {
    this.#screen = screen
  }

  async attach(host: LabHost, id: string): Promise<Container> {
    const runtime = await this.#runtimeFor(host)
    const namespace = `${host.namespace}-${id}`
    await addNamespace(namespace)
    const result = await runtime.add(attachmentOf(namespace, id))
    this.#results.set(id, result)
    const [address = ''] = result.ips.map((each) => each.address)
    this.#screen.success(
      `CNI ADD ${id}: bridge and starling-ipam gave it ${address} on ${host.name}`,
    )
    return host.startEchoServer(id, address)
  }

  async detach(host: LabHost, id: string): Promise<void> {
    const runtime = await this.#runtimeFor(host)
    const failure = await runtime.del(
      attachmentOf(`${host.namespace}-${id}`, id),
      this.#results.get(id),
    )
    if (failure) throw new Error(`DEL ${id}: ${failure.stdout}${failure.stderr}`)
    this.#screen.success(`CNI DEL ${id}: its interface is gone, and its lease`)
  }

  async #runtimeFor(host: LabHost): Promise<CniRuntime> {
    const known = this.#runtimes.get(host.name)
    if (known) return known
    const runtime = new CniRuntime(host)
    await runtime.install()
    this.#screen.event(host.name, `starling cni install: ${runtime.summary}`)
    this.#runtimes.set(host.name, runtime)
    return runtime
  }
}

class ApiAttacher implements ContainerAttacher {
  readonly #screen: LabConsole

  constructor(screen: LabConsole) {
    this.#screen = screen
  }

  async attach(host: LabHost, id: string): Promise<Container> {
    const { stdout, stderr, exitCode } = await host.cli('ip', 'allocate', id, '--json')
    if (exitCode !== 0) throw new Error(`starling ip allocate ${id}: ${stderr}`)
    const [lease] = (JSON.parse(stdout) as { leases: { address: string; subnet: string }[] }).leases
    const { subnets } = await host.callApi('Leases')
    const length = lease?.subnet.split('/')[1] ?? ''
    this.#screen.success(`starling ip allocate ${id}: ${lease?.address} on ${host.name}`)
    return host.addContainer(`${lease?.address}/${length}`, subnets[0]?.gateway ?? '')
  }

  async detach(host: LabHost, id: string): Promise<void> {
    const { stdout, stderr, exitCode } = await host.cli('ip', 'release', id)
    if (exitCode !== 0) throw new Error(`starling ip release ${id}: ${stderr}`)
    this.#screen.success(`starling ip release ${id}: ${stdout.trim()}`)
  }
}

const attachmentOf = (namespace: string, id: string) => ({
  id,
  ifname: 'eth0',
  netns: `/run/netns/${namespace}`,
})
