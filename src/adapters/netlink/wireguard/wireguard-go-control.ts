/** Starts wireguard-go, and configures it through its socket (wireguard.com/xplatform). */

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { statSync } from 'node:fs'
import { connect } from 'node:net'
import { text } from 'node:stream/consumers'
import { parseAddress } from '../../../core/ip/address.ts'
import { parsePrefix } from '../../../core/ip/prefix.ts'
import type {
  WireguardDevicePeer,
  WireguardPeerChange,
} from '../../../core/paths/encryption/wireguard-peer-planner.ts'
import { errorCodeOf } from '../../../ports/errors.ts'
import { errnoToName } from '../netlink-request-socket.ts'
import {
  formatEndpoint,
  type WireguardControl,
  type WireguardDeviceSettings,
  type WireguardDeviceState,
} from './control.ts'

const timeoutMs = 10_000

export class WireguardGoControl implements WireguardControl {
  readonly #name: string
  readonly #socketPath: string

  constructor(name: string) {
    this.#name = name
    this.#socketPath = `/var/run/wireguard/${name}.sock`
  }

  /**
   * Whether wireguard-go's control socket exists. Throws if that cannot be determined, because the caller removes the
   * device when this is false.
   */
  get hasControlSocket(): boolean {
    return statSync(this.#socketPath, { throwIfNoEntry: false }) !== undefined
  }

  /**
   * Starts wireguard-go, which daemonizes once its device and socket exist and outlives the agent. Returns false if it
   * is not installed.
   */
  async start(): Promise<boolean> {
    const child = spawn('wireguard-go', [this.#name], {
      // Pass only PATH, because the agent's environment may hold the cluster key.
      env: { PATH: process.env.PATH },
      stdio: ['ignore', 'pipe', 'ignore'],
      detached: true,
      timeout: timeoutMs,
    })
    try {
      const [[exitCode], output] = await Promise.all([once(child, 'exit'), text(child.stdout)])
      if (exitCode === 0) return true
      throw new Error(
        `wireguard-go: ${output.trim().replace(/^.*\d\d:\d\d:\d\d /s, '') || `exit code ${exitCode}`}`,
      )
    } catch (thrown) {
      if (errorCodeOf(thrown) === 'ENOENT') return false
      throw thrown
    }
  }

  async read(): Promise<WireguardDeviceState> {
    const answer = await this.#sendRequest(`cannot read ${this.#name}`, ['get=1'])
    const [device = '', ...peers] = `\n${answer}`.split(/^(?=public_key=)/m)
    return {
      privateKey: Buffer.from(fieldOf(device, 'private_key'), 'hex'),
      port: Number(fieldOf(device, 'listen_port')),
      peers: peers.map(parsePeer),
    }
  }

  async writeSettings({ privateKey, port }: WireguardDeviceSettings): Promise<void> {
    await this.#sendRequest(`cannot give ${this.#name} UDP port ${port}`, [
      'set=1',
      `private_key=${Buffer.from(privateKey).toString('hex')}`,
      `listen_port=${port}`,
    ])
  }

  async writePeers(changes: readonly WireguardPeerChange[]): Promise<void> {
    if (changes.length > 0)
      await this.#sendRequest(`cannot set the peers of ${this.#name}`, [
        'set=1',
        ...changes.flatMap(formatPeerChange),
      ])
  }

  async #sendRequest(errorPrefix: string, lines: readonly string[]): Promise<string> {
    const socket = connect(this.#socketPath)
    socket.setTimeout(timeoutMs, () =>
      socket.destroy(new Error(`${errorPrefix}: wireguard-go does not answer`)),
    )
    const answer = await text(socket.end(`${lines.join('\n')}\n\n`))
    const errno = fieldOf(answer, 'errno')
    if (errno === '0') return answer
    throw new Error(
      `${errorPrefix}: ${errno ? errnoToName(Math.abs(Number(errno))) : 'wireguard-go has ended'}`,
    )
  }
}

function formatPeerChange({
  publicKey,
  isRemoved,
  added = [],
  endpoint,
  keepaliveSeconds,
}: WireguardPeerChange): string[] {
  const lines = [`public_key=${Buffer.from(publicKey, 'base64').toString('hex')}`]
  if (isRemoved) lines.push('remove=true')
  if (endpoint) lines.push(`endpoint=${formatEndpoint(endpoint)}`)
  if (keepaliveSeconds !== undefined)
    lines.push(`persistent_keepalive_interval=${keepaliveSeconds}`)
  return [...lines, ...added.map((prefix) => `allowed_ip=${prefix.text}`)]
}

function parsePeer(lines: string): WireguardDevicePeer {
  const [, host = '', port] = /^\[?(.*?)\]?:(\d+)$/.exec(fieldOf(lines, 'endpoint')) ?? []
  const address = parseAddress(host)
  return {
    publicKey: Buffer.from(fieldOf(lines, 'public_key'), 'hex').toString('base64'),
    allowed: (lines.match(/(?<=^allowed_ip=).*/gm) ?? []).flatMap((one) => parsePrefix(one) ?? []),
    endpoint: address && { address, port: Number(port) },
    keepaliveSeconds: Number(fieldOf(lines, 'persistent_keepalive_interval')),
    receivedBytes: Number(fieldOf(lines, 'rx_bytes')),
  }
}

const fieldOf = (lines: string, name: string): string =>
  new RegExp(`^${name}=(.*)`, 'm').exec(lines)?.[1] ?? ''
