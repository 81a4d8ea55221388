/** Installs native/starling-relay.c as a managed plugin of Docker, without a registry. */

import { createHash } from 'node:crypto'
import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { createTar } from 'nanotar'
import { hasListener } from '../../../api/socket.ts'
import type { Change } from '../../../cli/changes/entry.ts'
import type { Config } from '../../../config/derived.ts'
import { isIpv6ForwardingHeld, releaseIpv6Forwarding } from '../forwarding-hold.ts'
import { agentDriverSocket, nativeProgramPath, relaySocket } from '../layout.ts'
import type { Dockerd, Plugin } from './dockerd.ts'

const programName = 'starling-relay'

/**
 * Returns the change after which the right plugin runs, and no other. A plugin cannot be changed, so its tag is a digest
 * of its contents. No network refers to the plugin, which is why it can be replaced while containers run.
 */
export async function findMissingPlugin(
  dockerd: Dockerd,
  { pools, bridge, socket }: Config,
): Promise<Change[]> {
  const program = await readFile(nativeProgramPath(programName))
  const config = JSON.stringify(
    definePlugin({ bridge, hasIpv6: pools.some(({ prefix }) => prefix.family === 6) }),
  )
  const digest = createHash('sha256').update(program).update(config).digest('hex')
  const name = `${programName}:${digest.slice(0, 12)}`
  const installed = await listPlugins(dockerd)
  const current = installed.find(({ Name }) => Name === name)
  // An agent releases the hold of a new plugin only when it starts. One that runs limits forwarding itself.
  const isRunning = await hasListener(socket)
  if (current?.Enabled && installed.length === 1 && existsSync(relaySocket))
    return isRunning && (await isIpv6ForwardingHeld()) ? [releaseOfHold] : []
  const run = async () => {
    if (current) await dockerd.removePlugin(name)
    const archive = createTar([
      { name: 'config.json', data: config },
      { name: `rootfs/${programName}`, data: program, attrs: { mode: '755', uid: 0, gid: 0 } },
    ])
    await dockerd.createPlugin(name, archive)
    await dockerd.enablePlugin(name)
    for (const { Name } of installed) if (Name !== name) await dockerd.removePlugin(Name)
    if (isRunning) await releaseIpv6Forwarding()
  }
  const verb = installed.length > 0 ? 'replace' : 'install'
  return [{ subject: 'Docker', action: [verb, `plugin ${programName}`], run }]
}

export async function findPluginRemovals(dockerd: Dockerd): Promise<Change[]> {
  const removals = (await listPlugins(dockerd)).map(({ Name }) => ({
    subject: 'Docker',
    action: ['remove', `plugin ${programName}`] as const,
    run: () => dockerd.removePlugin(Name),
  }))
  return (await isIpv6ForwardingHeld()) ? [...removals, releaseOfHold] : removals
}

const releaseOfHold = {
  subject: 'routes',
  action: ['remove', 'the routing rule that holds IPv6 forwarding back'],
  run: releaseIpv6Forwarding,
} as const

const listPlugins = async (dockerd: Dockerd): Promise<Plugin[]> =>
  (await dockerd.plugins()).filter(({ Name }) => Name.startsWith(`${programName}:`))

function definePlugin({
  bridge,
  hasIpv6,
}: {
  readonly bridge: string
  readonly hasIpv6: boolean
}): object {
  const onHost = (path: string) => `/host${path}`
  // The directories of the two sockets do not exist yet when dockerd starts its plugins after a boot.
  const mounted = ['/run', ...(hasIpv6 ? ['/proc/sys/net'] : [])]
  return {
    description: "Passes Docker's requests for addresses to the container starling",
    // A type that dockerd does not know, so that it does not offer the plugin as a second driver.
    interface: { types: ['starling.relay/1.0'], socket: 'relay.sock' },
    entrypoint: [
      `/${programName}`,
      '/run/docker/plugins/relay.sock',
      onHost(relaySocket),
      onHost(agentDriverSocket),
      '/releases',
      ...(hasIpv6 ? [onHost('/proc/sys/net'), bridge] : []),
    ],
    mounts: mounted.map((source) => ({
      source,
      destination: onHost(source),
      type: 'bind',
      options: ['bind'],
    })),
    ...(hasIpv6 && { network: { type: 'host' }, linux: { capabilities: ['CAP_NET_ADMIN'] } }),
  }
}
