/**
 * Calls CNI plugins on a lab host as libcni does: chained in order, with environment variables and the configuration on
 * stdin.
 */

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import type { AgentHost } from './agent-host.ts'
import type { LabHost } from './host.ts'
import { poll } from './poll.ts'

/** The directory of Debian's containernetworking-plugins. */
const debianPluginDir = '/usr/lib/cni'
/** The error code that asks a runtime to try again later. */
const tryAgainLater = /"code": ?11\b/
const retryTimeoutMs = 60_000
const retryDelayMs = 500

export interface CniAttachment {
  readonly id: string
  readonly ifname: string
  /** The path of the container's network namespace. Empty if the namespace no longer exists. */
  readonly netns: string
  /** The value of CNI_ARGS. */
  readonly args?: string
  /** Runtime configuration by capability. Each plugin receives only the capabilities that it declares. */
  readonly capabilities?: Readonly<Record<string, unknown>>
}

export interface CniProcessResult {
  readonly exitCode: number | null
  readonly stdout: string
  readonly stderr: string
  readonly ms: number
}

type Command = 'ADD' | 'DEL' | 'CHECK' | 'GC' | 'STATUS' | 'VERSION'
type Plugin = Readonly<Record<string, unknown>> & {
  readonly type: string
  readonly capabilities?: Readonly<Record<string, boolean>>
}
interface Conflist {
  readonly cniVersion: string
  readonly name: string
  readonly plugins: readonly Plugin[]
}

/** The result of a CNI ADD, limited to the fields that all CNI versions since 0.3.0 share. */
export interface CniResult {
  readonly cniVersion: string
  readonly interfaces: readonly { readonly name: string; readonly sandbox?: string }[]
  readonly ips: readonly { readonly address: string; readonly gateway?: string }[]
  readonly routes?: readonly { readonly dst: string; readonly gw?: string }[]
  readonly dns?: { readonly nameservers?: readonly string[]; readonly search?: readonly string[] }
}

export class CniRuntime<Host extends AgentHost = LabHost> {
  readonly host: Host
  readonly binDir: string
  readonly confDir: string
  conflist: Conflist = { cniVersion: '', name: '', plugins: [] }

  constructor(host: Host) {
    this.host = host
    this.binDir = join(host.directory, 'cni-bin')
    this.confDir = join(host.directory, 'cni-net.d')
  }

  /** Runs `starling cni install`, with `args` as additional arguments. */
  async install(...args: string[]): Promise<void> {
    const directoryFlags = ['--bin-dir', this.binDir, '--conf-dir', this.confDir]
    const { exitCode, stderr } = await this.host.cliInNamespace(
      'cni',
      'install',
      ...directoryFlags,
      ...args,
    )
    if (exitCode !== 0) throw new Error(`cni install: ${stderr}`)
    const file = join(this.confDir, '10-starling.conflist')
    this.conflist = JSON.parse(await readFile(file, 'utf8')) as Conflist
  }

  /** Describes the network, such as `network starling, CNI 1.0.0, by bridge, portmap`. */
  get summary(): string {
    const { name, cniVersion, plugins } = this.conflist
    return `network ${name}, CNI ${cniVersion}, by ${plugins.map(({ type }) => type).join(', ')}`
  }

  /**
   * Runs ADD. If a plugin fails, runs DEL as a runtime would, and retries on "try again later". Other failures reject
   * with the plugin's output.
   */
  async add(attachment: CniAttachment, timeoutMs = retryTimeoutMs): Promise<CniResult> {
    let failure: unknown
    const undo = async (error: unknown): Promise<undefined> => {
      failure = error
      await this.del(attachment)
      if (!tryAgainLater.test(String(error))) throw error
    }
    const attempt = () => this.#tryToAdd(attachment).catch(undo)
    return (await poll(attempt, timeoutMs, { pauseMs: retryDelayMs })) ?? Promise.reject(failure)
  }

  async #tryToAdd(attachment: CniAttachment): Promise<CniResult> {
    let prevResult: unknown
    for (const plugin of this.conflist.plugins) {
      const conf = this.#confOf(plugin, attachment, prevResult)
      const { exitCode, stdout, stderr } = await this.call('ADD', plugin.type, conf, attachment)
      if (exitCode !== 0) throw new Error(`${plugin.type} ADD: ${stdout}${stderr}`)
      prevResult = JSON.parse(stdout)
    }
    return prevResult as CniResult
  }

  /** Runs DEL on every plugin, and returns the first failure. */
  async del(
    attachment: CniAttachment,
    prevResult?: CniResult,
  ): Promise<CniProcessResult | undefined> {
    let failure: CniProcessResult | undefined
    for (const plugin of this.conflist.plugins.toReversed()) {
      const conf = this.#confOf(plugin, attachment, prevResult)
      const outcome = await this.call('DEL', plugin.type, conf, attachment)
      if (outcome.exitCode !== 0) failure ??= outcome
    }
    return failure
  }

  /**
   * Runs CHECK, and returns the error output or undefined. Only the bridge plugin and our IPAM plugin are checked,
   * because CHECK is buggy in other plugins.
   */
  async check(attachment: CniAttachment, prevResult: CniResult): Promise<string | undefined> {
    const conf = this.bridgeConf({ prevResult })
    const { exitCode, stdout, stderr } = await this.call('CHECK', 'bridge', conf, attachment)
    return exitCode === 0 ? undefined : `${stdout}${stderr}`
  }

  /** Calls one plugin with a given configuration. */
  async call(
    command: Command,
    plugin: string,
    conf: object | string,
    { id, ifname, netns, args = '' }: CniAttachment,
    env: Readonly<Record<string, string>> = {},
  ): Promise<CniProcessResult> {
    const path = join(plugin === 'starling-ipam' ? this.binDir : debianPluginDir, plugin)
    const began = performance.now()
    const child = spawn('ip', ['netns', 'exec', this.host.namespace, path], {
      env: {
        PATH: process.env.PATH,
        CNI_COMMAND: command,
        CNI_CONTAINERID: id,
        CNI_IFNAME: ifname,
        CNI_NETNS: netns,
        CNI_ARGS: args,
        CNI_PATH: `${this.binDir}:${debianPluginDir}`,
        ...env,
      },
    })
    child.stdin.on('error', () => {})
    child.stdin.end(typeof conf === 'string' ? conf : JSON.stringify(conf))
    const closed = once(child, 'close')
    const [stdout, stderr] = await Promise.all([text(child.stdout), text(child.stderr)])
    const [exitCode] = (await closed) as [number | null]
    return { exitCode, stdout, stderr, ms: performance.now() - began }
  }

  /** Returns the bridge plugin's configuration, with `changes` applied. */
  bridgeConf(changes: object = {}): Readonly<Record<string, unknown>> {
    const { cniVersion, name, plugins } = this.conflist
    return { cniVersion, name, ...plugins[0], ...changes }
  }

  #confOf(plugin: Plugin, { capabilities = {} }: CniAttachment, prevResult: unknown): object {
    const { cniVersion, name } = this.conflist
    const given = Object.entries(capabilities).filter(([key]) => plugin.capabilities?.[key])
    return {
      ...plugin,
      cniVersion,
      name,
      ...(given.length > 0 ? { runtimeConfig: Object.fromEntries(given) } : {}),
      ...(prevResult === undefined ? {} : { prevResult }),
    }
  }
}
