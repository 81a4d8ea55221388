/** Assigns an implementation to each fault of the catalogue. */

import type { FaultName } from '../plan/catalogue.ts'
import * as agents from './agents.ts'
import * as clocks from './clocks.ts'
import * as disks from './disks.ts'
import * as daemons from './dockerd.ts'
import type { FaultInjector } from './fault.ts'
import * as hosts from './hosts.ts'
import * as kernels from './kernels.ts'
import * as names from './names.ts'
import * as lines from './network.ts'
import * as operators from './operators.ts'
import * as states from './states.ts'
import * as strangers from './strangers.ts'
import * as wireguard from './wireguard.ts'

export const faultInjectors: Readonly<Record<FaultName, FaultInjector>> = {
  'kill-agent': agents.killAgent,
  'kill-reader': agents.killKernelMonitorProcess,
  'kill-at-sync': disks.killAgentDuringFsync,
  'stop-agent': agents.stopAgent,
  'freeze-agent': agents.freezeAgent,
  'starve-agent': agents.starveAgentOfCpu,
  'little-memory': agents.limitAgentMemory,
  'few-files': agents.limitOpenFiles,
  'kill-all-agents': agents.killAllAgents,
  'restart-in-turn': agents.rollingRestart,
  'recreate-agent': agents.recreateAgent,
  'other-version': agents.downgradeAgents,
  'crash-dockerd': daemons.crashDockerd,
  'set-up-anew': hosts.reinstallHost,
  'power-off': hosts.powerOff,
  'replace-host': hosts.replaceHost,
  'leave-and-join': hosts.leaveAndRejoinCluster,
  'cut-off': lines.partitionCluster,
  'cut-minority': lines.partitionCluster,
  'cut-halves': lines.partitionCluster,
  'cut-pair': lines.partitionPair,
  'one-way': lines.blockOneDirection,
  'cut-ring': lines.partitionNetworkIntoRing,
  swizzle: lines.disconnectHostsInSequence,
  flap: lines.flapLink,
  loss: lines.addPacketLoss,
  delay: lines.addLatency,
  'slow-line': lines.limitBandwidth,
  'carrier-lost': lines.dropCarrier,
  'small-frames': lines.reduceMtu,
  'other-address': lines.changeHostAddress,
  'other-lan': lines.moveToOtherLan,
  'wrong-neighbour': lines.corruptNeighbourEntry,
  'taken-address': strangers.causeHostAddressConflict,
  'delete-routes': kernels.deleteRoutes,
  'flush-routes': kernels.flushRoutesInsidePool,
  'replace-routes': kernels.overwriteRoutesAsUnreachable,
  'drop-bridge-address': kernels.dropBridgeAddress,
  'delete-bridge': kernels.deleteBridge,
  'stop-forwarding': kernels.disableIpForwarding,
  'many-routes': kernels.addManyForeignRoutes,
  'closer-alien': kernels.addMoreSpecificRoute,
  'foreign-rule': kernels.addForeignIpRule,
  'strict-source': kernels.enableStrictRpFilter,
  'flush-firewall': kernels.flushFirewall,
  'slow-disk': disks.slowDownDisk,
  'failing-disk': disks.injectDiskErrors,
  'full-disk': states.fillDisk,
  'read-only-disk': states.makeDiskReadOnly,
  'damaged-state': states.corruptStateFiles,
  'rolled-back': states.restoreOlderStateFiles,
  'clock-ahead': clocks.setClockAhead,
  'clock-behind': clocks.setClockBehind,
  'no-names': names.breakNameResolution,
  'old-name': names.serveStaleDnsRecord,
  'copied-identity': strangers.startAgentWithCopiedIdentity,
  'hostile-member': strangers.startHostileMember,
  'announce-storm': operators.announcePrefixesRepeatedly,
  'evict-living': operators.tryToEvictRunningNode,
  'change-settings': operators.changeRouteMetricSetting,
  purge: operators.askAgentToPurgeRoutes,
  'down-wireguard': wireguard.takeWireguardDown,
  'block-wireguard': wireguard.blockWireguard,
  'new-key': wireguard.replaceWireguardKey,
}
