/** Queries the agent for the bridge, subnets and MTU that a Docker or podman network must use. */

import { readInterfaceMtu } from '../adapters/host/mtu.ts'
import { toPrintable } from '../core/text/printable.ts'
import {
  CommandError,
  type CommonOptions,
  fetchStatus,
  printResult,
  reportFailure,
  withAgentClient,
} from './session.ts'

export interface ContainerNetworkParameters {
  readonly name: string
  readonly bridge: string
  readonly subnets: readonly string[]
  /** MTU of the uplink. Undefined if unknown. */
  readonly mtu: number | undefined
}

/**
 * Calls `callback` with the network's parameters, or prints why the network cannot be created on this host. Returns
 * the exit code.
 */
export async function withContainerNetworkParameters(
  name: string,
  options: CommonOptions,
  callback: (parameters: ContainerNetworkParameters) => Promise<number>,
): Promise<number> {
  if (!/^[a-zA-Z0-9][a-zA-Z0-9_.-]{0,127}$/.test(name)) {
    const message = `${JSON.stringify(name)} is not a network name: write letters, digits, dots, dashes, underscores`
    return reportFailure(options, 'usage', message)
  }
  return withAgentClient(options, async (agent) => {
    const { bridge, uplink, claims } = await fetchStatus(agent)
    const subnets = claims.filter(({ state }) => state === 'confirmed').map(({ prefix }) => prefix)
    if (subnets.length === 0) {
      const fix = 'starling status says why'
      return reportFailure(options, 'no-subnet', `this host has no confirmed subnet yet: ${fix}`)
    }
    if (bridge === '') {
      const message =
        'the agent manages no bridge: start it without --bridge none, so that the runtime does not make a bridge of its own'
      return reportFailure(options, 'no-bridge', message)
    }
    return callback({ name, bridge, subnets, mtu: await readInterfaceMtu(uplink) })
  })
}

/** A property of a network that already exists in the container runtime, with its actual and its required value. */
export type ActualAndWantedProperty = readonly [
  what: string,
  has: string | undefined,
  wanted: string,
]

/** Validates an existing network. Throws a CommandError that names the first property with a wrong value. */
export function assertNetworkHasWantedSettings(
  runtime: string,
  { name }: ContainerNetworkParameters,
  properties: readonly ActualAndWantedProperty[],
): void {
  const [what, has, wanted] = properties.find(([, has = '', wanted]) => has !== wanted) ?? []
  if (what === undefined) return
  const how = `its ${what} is ${has || 'not set'} and must be ${wanted}`
  const fix = `${runtime} network rm ${name}, or choose another name`
  throw new CommandError('network-differs', `network ${name} already exists, but ${how}: ${fix}`)
}

/**
 * Prints the result of a request to create a container network. `command` is the Docker or podman command line that
 * creates the network.
 */
export function printOutcomeOfCreatingNetwork(
  options: CommonOptions,
  { name, subnets }: ContainerNetworkParameters,
  command: string,
  outcome: 'printed' | 'existed' | 'created',
): number {
  const [runtime] = command.split(' ')
  const texts = {
    printed: command,
    existed: `network ${name} already exists, with the right options`,
    created: `network ${name} gives containers addresses of ${subnets.join(' and ')}: ${runtime} run --network ${name} IMAGE`,
  }
  const json = {
    /** Name of the network. */
    network: name,
    /** Whether this call created the network. */
    created: outcome === 'created',
    /** The Docker or podman command that creates this network. */
    command,
  }
  return printResult(options, json, toPrintable(texts[outcome]))
}
