/** Implements `starling docker network NAME`, which creates the network for Docker's containers. */

import { type Place, printNetwork, withPlace } from '../../../cli/network-place.ts'
import { fail, type Shared } from '../../../cli/session.ts'
import { rootless } from '../dockerd.ts'
import { type Engine, EngineError, engineAt, type Network } from '../engine.ts'
import { canLackIPv4, createCommand, ipamDriver, obstacleTo, wantedNetwork } from './network.ts'

export interface DockerOptions extends Shared {
  readonly dockerHost: string
  /** Only prints the command. */
  readonly print?: true
}

export const network = (name: string, options: DockerOptions): Promise<number> =>
  withPlace(name, options, (place) => onBridge(place, options))

async function onBridge(place: Place, options: DockerOptions): Promise<number> {
  const engine = engineAt(options.dockerHost)
  const version = await (options.print ? versionOrRecent(engine) : engine.version())
  if (!place.subnets.some((subnet) => !subnet.includes(':')) && !canLackIPv4(version)) {
    const message = `this host has no IPv4 subnet, which Docker ${version} needs: use Docker 28 or later, or give all agents an IPv4 --pool`
    return fail(options, 'no-ipv4', message)
  }
  const wanted = wantedNetwork({ ...place, version })
  if (options.print) return printNetwork(options, place, createCommand(wanted), 'printed')
  return make(engine, wanted, place, options)
}

/** The agent's container cannot reach dockerd. Versions before 27 ignore the options that later ones need. */
async function versionOrRecent(engine: Engine): Promise<string> {
  try {
    return await engine.version()
  } catch (thrown) {
    if (!(thrown instanceof EngineError) || thrown.code !== 'docker-unreachable') throw thrown
    console.error(
      "starling: Docker's version is unknown here: for Docker 27, leave out the gateway_mode options",
    )
    return '28'
  }
}

async function make(
  engine: Engine,
  wanted: Network,
  place: Place,
  options: DockerOptions,
): Promise<number> {
  const { name } = wanted
  if (await engine.isRootless())
    return fail(options, 'docker-refused', `${rootless.cause}: ${rootless.fix}`)
  const obstacle = obstacleTo(wanted, await engine.networks())
  switch (obstacle.type) {
    case 'there':
      return printNetwork(options, place, createCommand(wanted), 'existed')
    case 'differs':
      return fail(
        options,
        'network-differs',
        `network ${name} already exists, but ${obstacle.how}: docker network rm ${name}, or choose another name`,
      )
    case 'bridge-in-use':
      return fail(
        options,
        'bridge-in-use',
        `network ${obstacle.by} already has this host's bridge or subnet, and Docker allows only one: use it (docker run --network ${obstacle.by}), or docker network rm ${obstacle.by}`,
      )
    case 'nothing':
      break
    default:
      return obstacle satisfies never
  }
  try {
    await engine.create(wanted)
  } catch (thrown) {
    if (!(thrown instanceof EngineError) || thrown.code !== 'docker-refused') throw thrown
    return fail(options, thrown.code, `Docker refuses network ${name}: ${refusal(thrown.message)}`)
  }
  return printNetwork(options, place, createCommand(wanted), 'created')
}

/** Docker's message, and what to do about the known ones. */
function refusal(message: string): string {
  // Docker's nftables backend does not switch forwarding on, and an agent in a container cannot.
  const [off, family] = /IPv([46]) (?:global )?forwarding is disabled/.exec(message) ?? []
  if (off) {
    const setting = family === '4' ? 'net.ipv4.ip_forward' : 'net.ipv6.conf.all.forwarding'
    return `${off}: run sysctl -w ${setting}=1, and set it in /etc/sysctl.d for the next boot`
  }
  const isUnknown = /plugin.*not found|unable to find|could not resolve ipam driver/i.test(message)
  if (!isUnknown) return message
  return `${message}: start the agent with --docker-plugin /run/docker/plugins/${ipamDriver}.sock`
}
