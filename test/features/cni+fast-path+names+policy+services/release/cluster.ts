/**
 * Three hosts that use all of starling between them, with a check by packets for each part. Their LANs are macvlans,
 * which need none of starling's modules.
 *
 *     h1 10.1.0.2 --- router --- h2 10.2.0.2, h3 10.2.0.3
 */

import { LabHost } from '../../../../simulations/lab/host.ts'
import { addNamespace, ip } from '../../../../simulations/lab/iproute.ts'
import { run, runAllowingFailure } from '../../../../simulations/lab/programs.ts'
import { runShellCommand, subnetOf, until } from '../../../e2e/lab.ts'
import { installCniRuntime } from '../../services/containers.ts'

export interface Part {
  /** The beginning of its row in docs/reference/requirements.md. */
  readonly row: string
  /** A module of that row that only another part needs. */
  readonly except?: string
  readonly host: LabHost
  /** Matches the lines of `problemsOf` that are about this part. */
  readonly problem: RegExp
  works(): Promise<boolean>
}

const hostAt = (name: string, address: string) =>
  new LabHost({
    name,
    namespace: name,
    address,
    port: name,
    switch: 'router',
    directory: `/run/${name}`,
  })

export const hosts = [
  hostAt('h1', '10.1.0.2'),
  hostAt('h2', '10.2.0.2'),
  hostAt('h3', '10.2.0.3'),
] as const
const [h1, h2, h3] = hosts

const flagsByHost = new Map([
  [
    h1,
    '--encrypt on --isolate off --masquerade --dns --dns-resolver none --allow-from 10.1.0.9/32',
  ],
  [h2, '--encrypt on --isolate projects'],
  [h3, '--isolate off --open-forward --fast-path'],
])

export async function connectHosts(): Promise<void> {
  const plug = (namespace: string, link: string, address: string) =>
    run([
      'sh',
      '-ec',
      `ip link add ${link} link lan${address[3]} netns ${namespace} type macvlan mode bridge
      ip -n ${namespace} addr add ${address}/24 dev ${link}; ip -n ${namespace} link set ${link} up`,
    ])
  await addNamespace('router')
  for (const lan of [1, 2]) {
    await ip(`link add lan${lan} up type dummy`)
    await plug('router', `eth${lan}`, `10.${lan}.0.1`)
  }
  await runShellCommand(
    { namespace: 'router' },
    'sysctl -qw net.ipv4.ip_forward=1; ip addr add 10.1.0.9/24 dev eth1',
  )
  for (const { namespace, address } of hosts) {
    await addNamespace(namespace)
    await plug(namespace, 'eth0', address)
    await ip(`-n ${namespace} route add default via ${address.replace(/\d+$/, '1')}`)
  }
}

export async function startAgents(): Promise<void> {
  await denyForwarding()
  for (const [host, flags] of flagsByHost)
    await host.startAgent(
      `--seed ${h1.address} --prefix-length 24 --cluster-key ${'5a'.repeat(32)} ${flags}`.split(
        ' ',
      ),
    )
}

/** Gives h3 a firewall, if the kernel can have one. */
export const denyForwarding = (): Promise<boolean> => succeeds('h3', 'iptables -P FORWARD DROP')

export async function problemsOf(host: LabHost): Promise<string[]> {
  const status = await host.callApi('Status').catch(() => undefined)
  if (!status) return ['no answer']
  const obstacle = status.fastPath?.obstacle
  return [
    ...status.problems.map(({ code, message }) => `${code}: ${message}`),
    ...(obstacle ? [`fast-path: ${obstacle}`] : []),
  ]
}

/** Starts containers, and returns the parts by their names. */
export async function startContainers(): Promise<Map<string, Part>> {
  const client = await startContainer(h1, 'client', 'shop')
  const web = await startContainer(h1, 'web', 'shop', 'starling.address=auto')
  await startContainer(h1, 'web2', 'shop', 'starling.address=auto')
  const db = await startContainer(h2, 'db', 'bank')
  await startContainer(h2, 'api', 'bank')
  await startContainer(h2, 'guest', 'other')
  const inner = await startContainer(h3, 'inner', 'other')
  for (const name of ['web', 'web2']) await succeeds(name, 'busybox httpd -p 0.0.0.0:80')
  await ip(`-n router route add ${web} via ${h1.address}`)
  await ip(`-n router route add ${inner} via ${h3.address}`)
  const gatewayOf = async (host: LabHost) => (await subnetOf(host)).replace(/0\/24$/, '1')
  const gateway2 = await gatewayOf(h2)
  const gateway3 = await gatewayOf(h3)
  const service = await until(
    'the service has an address',
    async () => (await h1.callApi('Services')).services[0]?.addresses[0],
  )
  const parts: Record<string, Part> = {
    routes: {
      row: 'containers',
      host: h2,
      problem: /^bridge/,
      works: () => pings('h2', `-I ${gateway2} ${gateway3}`),
    },
    masquerade: {
      row: '`masquerade`',
      host: h1,
      problem: /masquerade/,
      works: () => pings('client', '10.2.0.1'),
    },
    names: {
      row: '`dns`',
      host: h1,
      problem: /dns/i,
      works: () =>
        succeeds(
          'client',
          `busybox nslookup -type=a -timeout=1 client.shop.starling.internal 169.254.83.53 | grep -qw ${client}`,
        ),
    },
    tunnel: {
      row: '`tunnel`',
      except: 'wireguard',
      host: h1,
      problem: /tunnel/,
      works: () => pings('client', gateway3),
    },
    encryption: {
      row: '`tunnel`',
      except: 'vxlan',
      host: h1,
      problem: /encrypt|plaintext/,
      works: () =>
        succeeds(
          'h1',
          `ip route get ${gateway2} | grep -q starling-w && ip netns exec client ${ping} ${gateway2}`,
        ),
    },
    isolation: {
      row: 'isolation',
      host: h2,
      problem: /^policy/,
      works: async () => (await pings('api', db)) && !(await pings('guest', db)),
    },
    services: {
      row: 'a service address',
      host: h1,
      problem: /service/,
      works: () => succeeds('client', `echo | busybox nc -w 1 ${service} 80`),
    },
    fastPath: {
      row: '[`fastPath`]',
      host: h3,
      problem: /^fast-path/,
      works: () => succeeds('h3', 'nft list flowtables | grep -q eth0'),
    },
    openForward: {
      row: '`openForward`',
      host: h3,
      problem: /forwarded packets/,
      works: () => pings('inner', '10.2.0.1'),
    },
    allowFrom: {
      row: '`allowFrom`',
      host: h1,
      problem: /forwarded packets/,
      works: async () =>
        (await pings('router', `-I 10.1.0.9 ${web}`)) && !(await pings('router', web)),
    },
  }
  return new Map(Object.entries(parts))
}

/** Returns the container's address. Its namespace has its name. A digit at the end makes it a replica. */
async function startContainer(
  host: LabHost,
  name: string,
  project: string,
  ...labels: string[]
): Promise<string> {
  await addNamespace(name)
  const args = [
    'IgnoreUnknown=1',
    `NOMAD_JOB_ID=${project}`,
    `NOMAD_GROUP_NAME=${name.replace(/\d$/, '')}`,
    ...labels,
  ].join(';')
  const cni = await installCniRuntime(host)
  const { ips } = await cni.add({ id: name, ifname: 'eth0', netns: `/run/netns/${name}`, args })
  return ips[0]?.address.replace(/\/.*/, '') ?? ''
}

const ping = 'busybox ping -c 1 -W 1'

const pings = (namespace: string, target: string): Promise<boolean> =>
  succeeds(namespace, `${ping} ${target}`)

const succeeds = async (namespace: string, script: string): Promise<boolean> =>
  (await runAllowingFailure(['nsenter', `--net=/run/netns/${namespace}`, 'sh', '-c', script]))
    .exitCode === 0
