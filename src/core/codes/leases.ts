/**
 * Event and problem codes about container addresses, and about the sockets on which container runtimes request them.
 */

import { type ContainerAttachment, formatAttachment } from '../addresses/lease.ts'
import type { NodeId } from '../records/record.ts'
import { formatCountedNoun } from '../text/format-list.ts'
import {
  debugMessage,
  defineLogEvent,
  defineProblem,
  errorMessage,
  exampleNodeId,
  examplePrefix,
  infoMessage,
  type ReportedProblemFields,
  secondExampleNodeName,
  warningMessage,
} from './code.ts'

const exampleAddress = '172.16.8.7'
const exampleAttachment: ContainerAttachment = {
  door: 'cni',
  network: 'pods',
  id: '4f2a9c',
  ifname: 'eth0',
}

export const leaseEventDefinitions = {
  'lease-granted': defineLogEvent<{ address: string } & ContainerAttachment>({
    meaning: 'A container got an address.',
    examples: [{ address: exampleAddress, ...exampleAttachment }],
    describe: (note) => debugMessage(`granted ${note.address} to ${formatAttachment(note)}`),
  }),
  'lease-released': defineLogEvent<{ address: string } & ContainerAttachment>({
    meaning: 'The runtime, Docker or a person gave an address back.',
    examples: [{ address: exampleAddress, ...exampleAttachment }],
    describe: (note) => debugMessage(`released ${note.address} of ${formatAttachment(note)}`),
  }),
  /** The container ended without releasing its address. */
  'lease-leaked': defineLogEvent<{ address: string } & ContainerAttachment>({
    meaning: 'The agent freed the address of a container that is gone.',
    examples: [{ address: exampleAddress, ...exampleAttachment }],
    describe: (note) =>
      infoMessage(
        `freed ${note.address}: ${formatAttachment(note)} is gone and had not released it`,
      ),
  }),
  /** Leases of containers that ended when the host rebooted. */
  'leases-void': defineLogEvent<{ leases: number }>({
    meaning: 'The host has booted, so no container from before still runs.',
    examples: [{ leases: 12 }],
    describe: ({ leases }) =>
      infoMessage(`freed ${leases} addresses of containers that the reboot ended`),
  }),
  /** The agent is still scanning the subnets in `prefixes` for containers that use an address but have no lease. */
  'leases-sought': defineProblem<{ prefixes: readonly string[] }>({
    meaning:
      "A port of the bridge answers for no leased address, as when this host's state was lost or restored from a copy. The agent searches the subnet before it grants anything: about 2 seconds for a /22.",
    examples: [{ prefixes: [examplePrefix] }],
    describe: ({ prefixes }) =>
      warningMessage(
        `looking for containers without a lease in ${prefixes.join(' and ')}: requests for addresses wait meanwhile`,
        'wait some seconds',
      ),
    check: '`starling ip list`',
  }),
  'leases-found': defineLogEvent<{ addresses: number }>({
    meaning:
      'Containers run whose leases were lost. They keep their addresses, and `starling ip list` shows them as `found-ADDRESS`. Such a lease ends when nobody answers for the address any more.',
    examples: [{ addresses: 3 }],
    describe: ({ addresses }) =>
      infoMessage(
        `${formatCountedNoun(addresses, 'container')} without a lease found: they keep their addresses`,
      ),
  }),
  'leaks-held-back': defineProblem<{ leases: number }>({
    meaning:
      'More than eight containers, and over a quarter of all, disappeared at once. A missing mount is more likely, so the agent frees no address.',
    examples: [{ leases: 12 }],
    describe: ({ leases }) =>
      warningMessage(
        `${leases} containers have disappeared at once: the agent does not free their addresses by itself`,
        'if they are really gone, release their addresses (starling ip list, starling ip release ADDRESS); otherwise check that the agent still sees /run/netns',
      ),
    check: "`ls /run/netns`, in the agent's container too",
    fix: '[Mount `/run/netns`](../reference/container.md#start-the-agent) again. Run `starling ip release ADDRESS` for containers that are really gone.',
  }),
  'subnet-exhausted': defineProblem<{ prefix: string }>({
    meaning: 'Every address is taken, so new containers get none.',
    examples: [{ prefix: examplePrefix }],
    describe: ({ prefix }) =>
      warningMessage(
        `every address of ${prefix} is taken: new containers get none`,
        'starling ip list shows who has them; release those of containers that are gone, or make subnets larger with a lower prefixLength',
      ),
    check: '`starling ip list`',
    fix: 'Run `starling ip release ADDRESS` for containers that are gone; for those of CNI the agent does it within two minutes. If all are running, [lower `prefixLength`](../guides/pool.md#change-the-pool).',
  }),
  'leases-unreadable': defineProblem<{ reason: string }>({
    meaning:
      "The file `leases` is damaged, missing, from a newer version or another node's. The agent grants and releases nothing, since with an empty file it would grant addresses twice.",
    examples: [
      {
        reason:
          '/var/lib/starling/leases is gone, though addresses were granted: restore it from a backup, or rebuild it from the running containers: starling ip adopt',
      },
    ],
    describe: ({ reason }) =>
      errorMessage(
        `the agent grants and releases no address, because it cannot read the stored leases: ${reason}`,
        'repair that and start the agent again; routes stay meanwhile',
      ),
    check: '`ls -l /var/lib/starling`',
    fix: 'With the agent running, [`starling ip adopt`](../reference/diagnostics.md#addresses) rebuilds the file. Or stop the agent, restore the whole directory from one backup, and start it.',
  }),
  'leases-unwritable': defineProblem<{ reason: string }>({
    meaning: 'The disk of the state directory is full or read-only. New containers get no address.',
    examples: [{ reason: 'ENOSPC' }],
    describe: ({ reason }) =>
      warningMessage(
        `the agent grants and releases no address, because it cannot write the leases: ${reason}`,
        'make the state directory writable, and free space on its filesystem',
      ),
    check: '`df /var/lib/starling`',
  }),
  'leases-slow': defineProblem({
    meaning:
      'The disk of the state directory does not answer. New containers wait, or fail to start.',
    examples: [{}],
    describe: () =>
      warningMessage(
        'the disk of the state directory has not answered for 2 s: no address is granted or released',
        'look at the disk (dmesg); waiting requests finish once it answers',
      ),
    check: '`dmesg | tail`',
  }),
  /** A local container and a container on `node` have the same address, and the remote container keeps it. */
  'address-lost': defineLogEvent<
    { address: string; node: NodeId; name: string } & ContainerAttachment
  >({
    meaning:
      'After a partition two containers have one address, and the one on this host is cut off.',
    examples: [
      {
        address: exampleAddress,
        node: exampleNodeId,
        name: secondExampleNodeName,
        ...exampleAttachment,
      },
    ],
    describe: (note) =>
      errorMessage(
        `${formatAttachment(note)} has lost ${note.address}: a container of ${note.name} has the same address`,
        'restart the container: it gets another address',
      ),
  }),
  'addresses-lost': defineProblem<{ addresses: number }>({
    meaning:
      'During a partition two hosts used one subnet. Containers of the other keep the addresses, and those here are cut off until you restart them.',
    examples: [{ addresses: 2 }],
    describe: ({ addresses }) =>
      errorMessage(
        `${formatCountedNoun(addresses, 'container')} of this host lost ${addresses === 1 ? 'its address' : 'their addresses'} to containers of other hosts`,
        'restart them: starling ip list shows which',
      ),
    check: 'The column STANDING of `starling ip list`',
  }),
  /**
   * Containers still use a subnet that this node no longer owns. `prefix` is that subnet, and `name` is its new owner,
   * or empty. If there are several subnets, the first is reported.
   */
  'addresses-kept': defineLogEvent<{ addresses: number; prefix: string; name: string }>({
    meaning:
      'This node lost its subnet. Its containers keep their addresses, and others route to them one by one.',
    examples: [{ addresses: 2, prefix: examplePrefix, name: secondExampleNodeName }],
    describe: ({ addresses, prefix, name }) =>
      infoMessage(
        `${formatCountedNoun(addresses, 'container')} still ${addresses === 1 ? 'has an address' : 'have addresses'} of ${prefix}, this node's previous subnet${name === '' ? '' : `, which ${name} has now`}: they work until their containers end`,
      ),
  }),
  /** Containers on another node, `node`, still use addresses in a subnet that now belongs to this node. */
  'addresses-left': defineLogEvent<{ addresses: number; node: NodeId; name: string }>({
    meaning: 'The other side of `addresses-kept`: this node grants those addresses to nobody else.',
    examples: [{ addresses: 2, node: exampleNodeId, name: secondExampleNodeName }],
    describe: ({ addresses, name, node }) =>
      infoMessage(
        `${formatCountedNoun(addresses, 'address', 'addresses')} of this node's subnet ${addresses === 1 ? 'stays' : 'stay'} with containers on ${name} (${node}), which had ${addresses === 1 ? 'it' : 'them'} when the partition healed`,
      ),
  }),
  /**
   * `subject` is the container runtime that cannot request addresses, because the agent cannot listen on its socket.
   */
  'door-shut': defineProblem<ReportedProblemFields>({
    meaning:
      'The agent cannot create the socket where Docker or CNI asks for addresses: its directory is missing or read-only, or another agent has it.',
    examples: [
      { subject: 'Docker', reason: 'cannot listen on /run/docker/plugins/starling.sock (EROFS)' },
    ],
    describe: ({ subject, reason }) =>
      warningMessage(
        `${subject} gets no addresses from this agent: ${reason}`,
        'make its directory writable; the agent tries again every 30 s',
      ),
    check: '`ls -ld /run/starling /run/docker/plugins`',
    fix: 'Create the directory, or mount it writable. With systemd, [allow it](../reference/installation.md#what-the-service-may-do).',
  }),
}
