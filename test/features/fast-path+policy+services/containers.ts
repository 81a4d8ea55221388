/** Starts containers with a talker through CNI, and opens connections between them. */

import { cp, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { type CniAttachment, CniRuntime } from '../../../simulations/lab/cni-runtime.ts'
import type { LabHost } from '../../../simulations/lab/host.ts'
import { addNamespace, runInNamespace } from '../../../simulations/lab/iproute.ts'
import { type Connection, type ConnectionRequest, Talker } from './talker.ts'

export interface TalkingContainer {
  readonly host: LabHost
  readonly namespace: string
  readonly talker: Talker
  /** IPv4 first. */
  readonly addresses: readonly string[]
  stop(): Promise<unknown>
}

const runtimes = new Map<LabHost, CniRuntime>()
let containerCount = 0

/** Returns the arguments by which Nomad puts a container into a job, which isolation treats as a project. */
export const inJob = (job: string, group = 'app'): string =>
  `NOMAD_JOB_ID=${job};NOMAD_GROUP_NAME=${group}`

export async function startContainer(
  host: LabHost,
  args: string,
  capabilities: CniAttachment['capabilities'] = {},
): Promise<TalkingContainer> {
  const cni = runtimes.get(host) ?? (await installRuntime(host))
  containerCount += 1
  const namespace = `${host.namespace}-cni${containerCount}`
  await addNamespace(namespace)
  await runInNamespace(namespace, 'sysctl', '-w', 'net.ipv6.conf.default.accept_dad=0')
  const attachment = {
    id: `c${containerCount}`,
    ifname: 'eth0',
    netns: `/run/netns/${namespace}`,
    args: `IgnoreUnknown=1;${args}`,
    capabilities,
  }
  const talker = await Talker.start(namespace)
  const result = await cni.add(attachment)
  const addresses = result.ips.map(({ address }) => address.replace(/\/.*/, ''))
  // The interface goes first, so that the container cannot close its connections.
  const stop = () => cni.del(attachment, result).then(() => talker.stop())
  return { host, namespace, talker, addresses, stop }
}

async function installRuntime(host: LabHost): Promise<CniRuntime> {
  const cni = new CniRuntime(host)
  const [installed] = runtimes.values()
  // A command takes ten seconds in the emulator, so later hosts get a copy of the first installation.
  if (installed) {
    await cp(installed.binDir, cni.binDir, { recursive: true })
    await writeFile(join(cni.binDir, 'starling-ipam.socket'), join(host.directory, 'cni.sock'))
  } else await cni.install()
  // starling leaves Debian's bandwidth plugin out, because it crashes on CHECK, which these tests do not call.
  const { conflist } = installed ?? cni
  const others = conflist.plugins.filter(({ type }) => type === 'bridge')
  const bandwidth = { type: 'bandwidth', capabilities: { bandwidth: true } }
  cni.conflist = { ...conflist, plugins: [...others, bandwidth] }
  runtimes.set(host, cni)
  return cni
}

/** Opens a connection of each kind to each of the server's addresses. */
export const connect = (
  client: Pick<TalkingContainer, 'talker'>,
  server: Pick<TalkingContainer, 'talker' | 'addresses'>,
  kinds: readonly ConnectionRequest['kind'][] = ['tcp', 'udp'],
): Promise<Connection[]> =>
  Promise.all(
    server.addresses.flatMap((to) =>
      kinds.map((kind) => client.talker.open(server.talker, { kind, to })),
    ),
  )

export const closeAll = (connections: readonly Connection[]): Promise<unknown> =>
  Promise.all(connections.map((each) => each.close()))
