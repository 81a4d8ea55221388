/** DNS faults: lookups of the seed host name get no answer or a wrong one. */

import { appendFile, readFile, writeFile } from 'node:fs/promises'
import { poll } from '../../lab/poll.ts'
import { addNftCounters } from '../counters.ts'
import { restartAgent } from './agents.ts'
import { type FaultInjector, type FaultTargets, faultActivationTimeoutMs } from './fault.ts'

/** The address of Docker's embedded DNS resolver, which is the same in every container. */
const dockerResolverAddress = '127.0.0.11'
/** An unused LAN address, to which the stale DNS record points. */
const staleAddress = '192.168.77.250'

export const breakNameResolution: FaultInjector = async (victims) => {
  const counted = await countOutgoingPackets(
    victims,
    `ip daddr ${dockerResolverAddress} udp dport 53 counter drop`,
  )
  await restartAgent(victims)
  return async () => ({ what: 'questions that were not answered', count: await counted() })
}

/**
 * Simulates a stale DNS record for the seeds (bootstrap peers). Adds an /etc/hosts entry that points their host name
 * at an unused address.
 */
export const serveStaleDnsRecord: FaultInjector = async (victims) => {
  const { cluster, host } = victims
  const counted = await countOutgoingPackets(victims, `ip daddr ${staleAddress} counter`)
  const file = await cluster.docker.inspect(host.pauseContainerName, '{{.HostsPath}}')
  const before = await readFile(file, 'utf8')
  await appendFile(file, `${staleAddress} host\n`)
  await restartAgent(victims)
  return async () => {
    await writeFile(file, before)
    return { what: 'packets to where nobody is', count: await counted() }
  }
}

/**
 * Installs an nftables rule that counts the outgoing packets matching `rule`. It sees the packets before Docker's NAT
 * rules rewrite their destination.
 *
 * The returned function waits for at least one packet, then removes the rule and returns the count. It waits because a
 * restarted agent may be slow to send on a busy machine.
 */
async function countOutgoingPackets(
  { fault, host }: FaultTargets,
  rule: string,
): Promise<() => Promise<number>> {
  const chain = { table: `ip chaos${fault.id}`, hook: 'output priority -300' }
  const counters = await addNftCounters(host.namespace, chain, [rule])
  return async () => {
    await poll(async () => (await counters.read()) > 0, faultActivationTimeoutMs)
    return counters.remove()
  }
}
