/** Defines the chaos scenarios. Each lists the faults to pick from at random, and how many may overlap. */

import { type FaultName, faultCatalogue } from './catalogue.ts'

export interface ChaosScenario {
  readonly name: string
  readonly guarantee: string
  readonly faults: readonly FaultName[]
  /** The most faults in one round. */
  readonly faultsPerRoundMax: number
  /** All hosts require encryption. */
  readonly isEncrypted?: true
}

const agentFaults: readonly FaultName[] = [
  'kill-agent',
  'kill-reader',
  'kill-at-sync',
  'stop-agent',
  'freeze-agent',
  'starve-agent',
  'kill-all-agents',
  'little-memory',
  'few-files',
]
const restartFaults: readonly FaultName[] = [
  'kill-all-agents',
  'restart-in-turn',
  'recreate-agent',
  'other-version',
  'change-settings',
  'crash-dockerd',
]
const hostFaults: readonly FaultName[] = ['power-off', 'set-up-anew']
const partitionFaults: readonly FaultName[] = [
  'cut-off',
  'cut-minority',
  'cut-halves',
  'cut-pair',
  'one-way',
  'flap',
  'carrier-lost',
  'cut-ring',
  'swizzle',
  'wrong-neighbour',
]
const kernelFaults: readonly FaultName[] = [
  'delete-routes',
  'flush-routes',
  'replace-routes',
  'drop-bridge-address',
  'stop-forwarding',
  'many-routes',
  'delete-bridge',
  'closer-alien',
  'foreign-rule',
  'strict-source',
  'flush-firewall',
]
const diskFaults: readonly FaultName[] = [
  'slow-disk',
  'failing-disk',
  'full-disk',
  'read-only-disk',
  'damaged-state',
  'rolled-back',
  'kill-at-sync',
]
const wireguardFaults: readonly FaultName[] = ['down-wireguard', 'block-wireguard', 'new-key']

export const scenarios: readonly ChaosScenario[] = [
  {
    name: 'kill-peers',
    guarantee: 'agents that are killed, stopped, frozen and starved cost not one echo',
    faults: agentFaults,
    faultsPerRoundMax: 4,
  },
  {
    name: 'kill-hosts',
    guarantee: 'a host that dies takes its own echoes with it, and nobody else’s',
    faults: hostFaults,
    faultsPerRoundMax: 2,
  },
  {
    name: 'partitions',
    guarantee: 'who is reached is reached, and whatever was cut is whole again within seconds',
    faults: partitionFaults,
    faultsPerRoundMax: 2,
  },
  {
    name: 'slow-networks',
    guarantee: 'where much is lost, late or small nobody is given up who is there',
    faults: ['loss', 'flap', 'cut-pair', 'delay', 'slow-line', 'small-frames'],
    faultsPerRoundMax: 3,
  },
  {
    name: 'churn',
    guarantee: 'hosts come and go for good, and only their own traffic with them',
    faults: ['leave-and-join', 'replace-host', 'set-up-anew', 'power-off'],
    faultsPerRoundMax: 3,
  },
  {
    name: 'restarts',
    guarantee: 'all agents restart at once, in turn and in new containers, and traffic goes on',
    faults: restartFaults,
    faultsPerRoundMax: 1,
  },
  {
    name: 'kernels',
    guarantee: 'whatever becomes of routes, bridges and forwarding is mended within seconds',
    faults: kernelFaults,
    faultsPerRoundMax: 4,
  },
  {
    name: 'disks',
    guarantee:
      'disks that are slow, that fail, and that are lost in the middle of a write lose nothing',
    faults: diskFaults,
    faultsPerRoundMax: 3,
  },
  {
    name: 'hostile-host',
    guarantee: 'a host that attacks, or that is a copy of another one, costs nobody else anything',
    faults: ['hostile-member', 'copied-identity', 'taken-address'],
    faultsPerRoundMax: 2,
  },
  {
    name: 'names',
    guarantee: 'names, clocks and addresses that are wrong or change keep nobody from their peers',
    faults: ['no-names', 'old-name', 'clock-ahead', 'clock-behind', 'other-address', 'other-lan'],
    faultsPerRoundMax: 3,
  },
  {
    name: 'operators',
    guarantee: 'what operators do to a host that lives costs no other one anything',
    faults: ['announce-storm', 'evict-living', 'purge', 'change-settings'],
    faultsPerRoundMax: 3,
  },
  {
    name: 'encryption',
    guarantee: 'with encrypt: required, no fault lets a packet out in plaintext',
    faults: [
      ...wireguardFaults,
      ...(['kill-agent', 'stop-agent', 'kill-all-agents', 'power-off', 'set-up-anew'] as const),
      ...(['cut-off', 'delete-routes'] as const),
    ],
    faultsPerRoundMax: 4,
    isEncrypted: true,
  },
  {
    name: 'everything',
    guarantee: 'all of it together, without encryption',
    faults: (Object.keys(faultCatalogue) as FaultName[]).filter(
      (name) => !wireguardFaults.includes(name),
    ),
    faultsPerRoundMax: 4,
  },
]
