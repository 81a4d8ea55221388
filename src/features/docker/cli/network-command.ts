/** Implements `starling docker network NAME`, which creates the network for Docker's containers. */

import { readFileOrEmpty } from '../../../adapters/firewall/config-files.ts'
import {
  type ActualAndWantedProperty,
  assertNetworkHasWantedSettings,
  type ContainerNetworkParameters,
  printOutcomeOfCreatingNetwork,
  withContainerNetworkParameters,
} from '../../../cli/network-parameters.ts'
import { type CommonOptions, reportFailure } from '../../../cli/session.ts'
import { hostPath } from '../../../ports/host-path.ts'
import {
  createDockerClient,
  type DockerClient,
  DockerEngineError,
  type DockerNetwork,
} from '../docker-client.ts'
import { daemonJsonPath, rootlessDockerMessage } from '../dockerd.ts'

export const ipamDriverName = 'starling'

export interface DockerOptions extends CommonOptions {
  readonly dockerHost: string
  /** Print the `docker network create` command instead of creating the network. */
  readonly print?: true
}

export const createDockerNetwork = (name: string, options: DockerOptions): Promise<number> =>
  withContainerNetworkParameters(name, options, (parameters) =>
    createOrPrintNetwork(parameters, options),
  )

async function createOrPrintNetwork(
  parameters: ContainerNetworkParameters,
  options: DockerOptions,
): Promise<number> {
  const engine = createDockerClient(options.dockerHost)
  const version = await (options.print ? dockerVersionOrDefault(engine) : engine.version())
  if (
    !parameters.subnets.some((subnet) => !subnet.includes(':')) &&
    !supportsIpv6OnlyNetworks(version)
  ) {
    const message = `this host has no IPv4 subnet, which Docker ${version} needs: use Docker 28 or later, or give all agents an IPv4 --pool`
    return reportFailure(options, 'no-ipv4', message)
  }
  const wanted = desiredDockerNetwork({ ...parameters, version })
  if (options.print)
    return printOutcomeOfCreatingNetwork(
      options,
      parameters,
      formatCommandToCreateNetwork(wanted),
      'printed',
    )
  return createNetworkIfMissing(engine, wanted, parameters, options)
}

/**
 * Returns Docker's version, or 28 if dockerd is unreachable. The network options for Docker 28 work with every version
 * except 27, so we print a warning for users of 27.
 */
async function dockerVersionOrDefault(engine: DockerClient): Promise<string> {
  try {
    return await engine.version()
  } catch (thrown) {
    if (!(thrown instanceof DockerEngineError) || thrown.code !== 'docker-unreachable') throw thrown
    console.error(
      "starling: Docker's version is unknown here: for Docker 27, leave out the gateway_mode options",
    )
    return '28'
  }
}

async function createNetworkIfMissing(
  engine: DockerClient,
  wanted: DockerNetwork,
  parameters: ContainerNetworkParameters,
  options: DockerOptions,
): Promise<number> {
  const { name } = wanted
  if ((await engine.info()).isRootless)
    return reportFailure(
      options,
      'docker-refused',
      `${rootlessDockerMessage.cause}: ${rootlessDockerMessage.fix}`,
    )
  const networks = await engine.networks()
  const existing = networks.find((each) => each.name === name)
  if (existing) {
    assertNetworkHasWantedSettings(
      'docker',
      parameters,
      pairActualAndWantedProperties(existing, wanted),
    )
    return printOutcomeOfCreatingNetwork(
      options,
      parameters,
      formatCommandToCreateNetwork(wanted),
      'existed',
    )
  }
  const conflictingNetwork = networks.find((each) => sharesBridgeOrSubnet(each, wanted))?.name
  if (conflictingNetwork !== undefined) {
    const message = `network ${conflictingNetwork} already has this host's bridge or subnet, and Docker allows only one: use it (docker run --network ${conflictingNetwork}), or docker network rm ${conflictingNetwork}`
    return reportFailure(options, 'bridge-in-use', message)
  }
  try {
    await engine.createNetwork(wanted)
  } catch (thrown) {
    if (!(thrown instanceof DockerEngineError) || thrown.code !== 'docker-refused') throw thrown
    return reportFailure(
      options,
      thrown.code,
      `Docker refuses network ${name}: ${addAdviceToDockerError(thrown.message)}`,
    )
  }
  return printOutcomeOfCreatingNetwork(
    options,
    parameters,
    formatCommandToCreateNetwork(wanted),
    'created',
  )
}

/** Adds advice to the Docker error messages that we recognize. */
function addAdviceToDockerError(message: string): string {
  // Tell the operator to enable IP forwarding. Docker's nftables backend does not enable it, and an agent that runs in
  // a container cannot.
  const [off, family] = /IPv([46]) (?:global )?forwarding is disabled/.exec(message) ?? []
  if (off) {
    const setting = family === '4' ? 'net.ipv4.ip_forward' : 'net.ipv6.conf.all.forwarding'
    return `${off}: run sysctl -w ${setting}=1, and set it in /etc/sysctl.d for the next boot`
  }
  const isUnknown = /plugin.*not found|unable to find|could not resolve ipam driver/i.test(message)
  if (!isUnknown) return message
  return `${message}: start the agent with --docker-plugin /run/docker/plugins/${ipamDriverName}.sock`
}

const bridgeOptionKey = (name: string): string => `com.docker.network.bridge.${name}`
const bridgeNameOption = bridgeOptionKey('name')
const mtuOption = 'com.docker.network.driver.mtu'
/** Docker's default MTU. */
const dockerDefaultMtu = 1_500

/** Returns the Docker network that this host needs. `version` is dockerd's version. */
export function desiredDockerNetwork(
  facts: ContainerNetworkParameters & { readonly version: string },
): DockerNetwork {
  const { name, bridge, subnets, version, mtu = dockerDefaultMtu } = facts
  const families = ([4, 6] as const).filter((family) =>
    subnets.some((subnet) => subnet.includes(':') === (family === 6)),
  )
  // The families that need the gateway mode `nat-unprotected`. Without it, Docker 28 and later drops packets routed to
  // containers, except to published ports. Docker 27 does not know this mode.
  const modes = majorVersionOf(version) >= 28 ? families : []
  return {
    name,
    driver: 'bridge',
    ipamDriver: ipamDriverName,
    subnets,
    families,
    options: new Map([
      // Use the agent's bridge. Otherwise Docker would create a second bridge with the same subnet, and half of the
      // containers would be unreachable.
      [bridgeNameOption, bridge],
      // Turn off Docker's masquerading, because other hosts must see the containers' own addresses.
      [bridgeOptionKey('enable_ip_masquerade'), 'false'],
      ...modes.map(
        (family) => [bridgeOptionKey(`gateway_mode_ipv${family}`), 'nat-unprotected'] as const,
      ),
      // Set the containers' MTU. If it were larger than the uplink's, TCP connections would stall.
      ...(mtu === dockerDefaultMtu ? [] : [[mtuOption, `${mtu}`] as const]),
    ]),
  }
}

/** True if the network has just what this command gives it, so that removing it loses nothing. */
export const isAsStarlingCreatesIt = ({ options, hasLabels }: DockerNetwork): boolean =>
  !hasLabels &&
  options.get(bridgeOptionKey('enable_ip_masquerade')) === 'false' &&
  options.keys().every((key) => ownOptionPattern.test(key) || isDefaultOption(key))

/** dockerd adds the `default-network-opts` of its settings to each network. */
const isDefaultOption = (key: string): boolean =>
  readFileOrEmpty(hostPath(daemonJsonPath)).includes(`"${key}"`)

/** Docker adds `enable_ipv4` and `enable_ipv6` by itself. */
const ownOptionPattern =
  /^com\.docker\.network\.(bridge\.(name|enable_ip_masquerade|gateway_mode_ipv[46])|driver\.mtu|enable_ipv[46])$/

/** From version 28, Docker supports networks without IPv4. */
const supportsIpv6OnlyNetworks = (version: string): boolean => majorVersionOf(version) >= 28

export function formatCommandToCreateNetwork(network: DockerNetwork): string {
  const { name, driver, subnets, families, options } = network
  return [
    'docker network create',
    `--driver ${driver}`,
    `--ipam-driver ${network.ipamDriver}`,
    ...(families.includes(4) ? [] : ['--ipv4=false']),
    ...(families.includes(6) ? ['--ipv6'] : []),
    ...subnets.map((subnet) => `--subnet ${subnet}`),
    ...[...options].map(([key, value]) => `--opt ${key}=${value}`),
    name,
  ].join(' ')
}

const sharesBridgeOrSubnet = (one: DockerNetwork, other: DockerNetwork): boolean =>
  one.options.get(bridgeNameOption) === other.options.get(bridgeNameOption) ||
  one.subnets.some((subnet) => other.subnets.includes(subnet))

/** Pairs each property of an existing network with its required value. Additional options are ignored. */
export function pairActualAndWantedProperties(
  actual: DockerNetwork,
  wanted: DockerNetwork,
): ActualAndWantedProperty[] {
  const familiesOf = ({ families }: DockerNetwork) =>
    formatSortedList(families.map((family) => `IPv${family}`))
  return [
    ['driver', actual.driver, wanted.driver],
    ['IPAM driver', actual.ipamDriver, wanted.ipamDriver],
    ['subnet', formatSortedList(actual.subnets), formatSortedList(wanted.subnets)],
    ['address family', familiesOf(actual), familiesOf(wanted)],
    ...[...wanted.options]
      // A network from before Docker 28 lacks the gateway mode. The agent makes up for that, or reports it.
      .filter(([key]) => !key.includes('gateway_mode') || actual.options.has(key))
      // Report the MTU only if it is too large. A smaller MTU than the wanted one still works.
      .filter(([key]) => key !== mtuOption || mtuIn(actual) > mtuIn(wanted))
      .map(([key, value]) => [`option ${key}`, actual.options.get(key), value] as const),
  ]
}

const mtuIn = ({ options }: DockerNetwork): number =>
  Number(options.get(mtuOption) ?? dockerDefaultMtu)

const formatSortedList = (texts: readonly string[]): string => [...texts].sort().join(' and ')

const majorVersionOf = (version: string): number => Number.parseInt(version, 10) || 0
