/** A foreign device on the hosts' network: a network namespace on their switch. */

import { addNamespace, ip, runInNamespace } from '../lab/iproute.ts'
import type { ChaosCluster } from './chaos-cluster.ts'

export class ForeignLanDevice {
  readonly namespace: string

  private constructor(namespace: string) {
    this.namespace = namespace
  }

  /** Connects a new device to the switch, and announces its addresses by gratuitous ARP. */
  static async connect(
    cluster: ChaosCluster,
    id: number,
    addresses: readonly string[],
  ): Promise<ForeignLanDevice> {
    const namespace = `${cluster.project.name}-h-stranger${id}`
    const { daemonNamespace } = cluster
    const port = `stranger${id}`
    await addNamespace(namespace)
    const stranger = new ForeignLanDevice(namespace)
    await ip(`-n ${daemonNamespace} link add ${port} type veth peer name eth0 netns ${namespace}`)
    await ip(`-n ${daemonNamespace} link set ${port} master ${await cluster.switchName()} up`)
    await runInNamespace(namespace, 'sysctl', '-qw', 'net.ipv4.conf.eth0.arp_notify=1')
    for (const address of addresses) {
      await ip(`-n ${namespace} address add ${address}/24 dev eth0`)
    }
    await ip(`-n ${namespace} link set eth0 up`)
    return stranger
  }

  /** The number of sent frames. */
  async sentFrameCount(): Promise<number> {
    const shown = await ip(`-n ${this.namespace} -s -j link show dev eth0`)
    const [link] = JSON.parse(shown) as { stats64: { tx: { packets: number } } }[]
    return link?.stats64.tx.packets ?? 0
  }

  /** Removes this simulated device from the LAN. Deleting its network namespace also deletes its veth pair. */
  async remove(): Promise<void> {
    await ip(`netns del ${this.namespace}`)
  }
}
