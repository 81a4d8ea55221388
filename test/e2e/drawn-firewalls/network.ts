/** Makes this network namespace a host amid machines, and tries which of them can call each other through it. */

import { execFileSync } from 'node:child_process'
import { compileCProgram } from '../../../simulations/lab/compiler.ts'
import { LineBasedProcess } from '../../../simulations/lab/line-program.ts'
import { environmentForChildPrograms } from '../../../src/adapters/firewall/program.ts'
import type { Address, Family } from '../../../src/core/ip/address.ts'
import type { Prefix } from '../../../src/core/ip/prefix.ts'
import { families, nftKeywordByFamily } from '../../../src/core/kernel/tables/table.ts'
import { parseAddressOrThrow, parsePrefixOrThrow } from '../../cli/fake-agent.ts'
import { decodeFrame, encodeFrame, macOfHost, macOfMachines, type Segment } from './frames.ts'

/** The address of each machine, and the host's interface that leads to it. */
export const machines = {
  container: ['10.48.0.9', 'starling0'],
  direct: ['10.48.1.9', 'eth0'],
  tunnelled: ['10.48.2.9', 'starling-x'],
  peer: ['10.0.1.2', 'eth0'],
  neighbour: ['10.0.1.50', 'eth0'],
  printer: ['10.0.1.51', 'eth0'],
  internet: ['203.0.113.7', 'eth0'],
  // A stranger in a part of the pool that no host has claimed.
  branch: ['10.48.77.7', 'eth0'],
  office: ['10.0.2.7', 'eth1'],
  laptop: ['10.0.9.7', 'wg0'],
  bystander: ['172.17.0.2', 'docker0'],
  // DNAT leads from these two addresses to the container.
  published: ['10.0.1.100', 'starling0'],
  service: ['10.48.255.7', 'starling0'],
  host: ['10.0.1.1', 'lo'],
} as const

export type Machine = keyof typeof machines

/** Gives each IPv4 address and prefix an IPv6 twin: 10.0.1.0/24 becomes fd00:10:0:1::/64. */
export function inFamily(text: string, family: Family): string {
  if (family === 4) return text
  const [a, b, c, d, length] = text.split(/[./]/)
  const twin = parseAddressOrThrow(`fd00:${a}:${b}:${c}::${d}`).text
  return length ? `${twin}/${length === '32' ? 128 : 16 + 2 * Number(length)}` : twin
}

export const addressOf = (machine: Machine, family: Family): Address =>
  parseAddressOrThrow(inFamily(machines[machine][0], family))

export const inBothFamilies = (...texts: readonly string[]): Prefix[] =>
  families.flatMap((family) => texts.map((text) => parsePrefixOrThrow(inFamily(text, family))))

export interface Call {
  readonly client: Machine
  readonly server: Machine
  readonly family: Family
  readonly protocol: Segment['protocol']
  readonly port: number
}

export interface Outcome {
  /** The source with which the request has arrived. Undefined if it was dropped. */
  readonly arrivedFrom: string | undefined
  readonly isAnswered: boolean
}

/** Runs a script with the same programs as the firewall adapter, but with all capabilities. */
export const sh = (script: string, input = ''): string =>
  execFileSync('sh', ['-ec', script], {
    input,
    encoding: 'utf8',
    stdio: 'pipe',
    env: { ...environmentForChildPrograms, AS_UNIT: '' },
  })

/**
 * The NAT rules of a published port and a service address. The second chain notices a mark of starling that is left
 * behind, and the third gives the office a mark of the operator.
 */
export const natTable = `table inet ports {
  chain prerouting { type nat hook prerouting priority -100
    ${families
      .map((v) => {
        const [published, service, container] = (
          ['published', 'service', 'container'] as const
        ).map((machine) => addressOf(machine, v).text)
        const ip = nftKeywordByFamily[v]
        return `${ip} daddr { ${published}, ${service} } dnat ${ip} to ${container}`
      })
      .join('\n')}
  }
  chain postrouting { type nat hook postrouting priority 50; meta mark != { 0, 1 } drop; }
  chain marking { type filter hook prerouting priority -150; iifname eth1 meta mark set 1; }
}
`

const bridges: readonly string[] = ['starling0', 'docker0']
const links = [...bridges, 'eth0', 'eth1', 'wg0', 'starling-x']
const tapOf = (link: string): string => (bridges.includes(link) ? `${link}p` : link)

export class Network implements AsyncDisposable {
  readonly #waiting: ((words: readonly string[]) => void)[] = []
  #taps: LineBasedProcess | undefined

  async start(): Promise<void> {
    this.#taps = await LineBasedProcess.start(
      [compileCProgram(new URL('taps.c', import.meta.url)), ...links.map(tapOf)],
      (words) => this.#waiting.shift()?.(words),
    )
    sh(`sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1
      for link in ${links.map(tapOf).join(' ')}; do tc qdisc replace dev $link root noqueue; done`)
    const commands = [
      'link set lo up',
      ...bridges.flatMap((link) => [
        `link add ${link} type bridge`,
        `link set ${tapOf(link)} up master ${link}`,
      ]),
      ...links.map((link) => `link set ${link} address ${macOfHost} up`),
      ...Object.values(machines).flatMap(([text, link]) =>
        families
          .map((v) => inFamily(text, v))
          .flatMap((each) =>
            link === 'lo'
              ? `address add ${each} dev lo`
              : [
                  `route add ${each} dev ${link}`,
                  `neighbour add ${each} dev ${link} lladdr ${macOfMachines}`,
                ],
          ),
      ),
    ]
    sh('ip -batch -', commands.join('\n'))
  }

  /** Sends the first packet of each call, and answers those that arrive. */
  tryCalls(calls: readonly Call[]): Promise<Outcome[]> {
    sh('conntrack -F')
    return this.continueCalls(calls)
  }

  /** Sends further packets on the connections of the same list of calls. */
  continueCalls(calls: readonly Call[]): Promise<Outcome[]> {
    return Promise.all(calls.map((call, at) => this.#tryCall(call, 40_000 + at)))
  }

  async #tryCall(call: Call, sourcePort: number): Promise<Outcome> {
    const { client, server, family, protocol, port } = call
    const ends = { from: addressOf(client, family), to: addressOf(server, family) }
    const isAnswer = ({ to, port }: Segment) => port === sourcePort && to.text === ends.from.text
    const sent = await this.#send(client, { ...ends, protocol, sourcePort, port, isReply: false })
    const request = sent.find((each) => each.port === port)
    // The host itself answers with a reset, because nothing listens.
    if (!request)
      return { arrivedFrom: undefined, isAnswered: server === 'host' && sent.some(isAnswer) }
    const reply = { from: request.to, to: request.from, sourcePort: port, port: request.sourcePort }
    const answers = await this.#send(server, { ...reply, protocol, isReply: true })
    return { arrivedFrom: request.from.text, isAnswered: answers.some(isAnswer) }
  }

  async #send(sender: Machine, segment: Parameters<typeof encodeFrame>[0]): Promise<Segment[]> {
    this.#taps?.send(`${tapOf(machines[sender][1])} ${encodeFrame(segment)}`)
    const words = await new Promise<readonly string[]>((resolve) => this.#waiting.push(resolve))
    return words.flatMap((word) => decodeFrame(word) ?? [])
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#taps?.stop()
  }
}
