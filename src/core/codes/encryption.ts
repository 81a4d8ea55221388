/** Event and problem codes about encryption, NAT and relays. */

import type { DestinationWithPathProblem, EncryptionRefusalReason } from '../paths/path-view.ts'
import type { ProbeFailureReason } from '../paths/probe.ts'
import type { NodeId } from '../records/record.ts'
import { adviceIfModulesMissing } from '../text/kernel-modules.ts'
import {
  defineLogEvent,
  defineProblem,
  exampleNodeId,
  exampleNodeName,
  examplePrefix,
  infoMessage,
  warningMessage,
} from './code.ts'

const exampleSilentPath = {
  node: exampleNodeId,
  name: exampleNodeName,
  prefix: examplePrefix,
  silence: 'dropped',
  port: 7873,
  ownPort: 7873,
  relay: '',
  endpoints: ['198.51.100.7'],
} as const

type DeviceFailure = Readonly<{
  error: string
  isProgramMissing?: true
}>

/**
 * Describes an encrypted path to a peer on which probes get no replies. `port` is the peer's WireGuard port and
 * `ownPort` is ours. Either is 0 if that host accepts no inbound packets. `relay` is the name of the relaying node, or
 * empty.
 */
type SilentEncryptedPath = Readonly<
  {
    silence: ProbeFailureReason
    port: number
    ownPort: number
    relay: string
    /** The addresses at which WireGuard tried to reach the other host. */
    endpoints: readonly string[]
    /** This host's address as seen by the other agent, if it differs from `publicAddress`. */
    seenAt?: string
  } & DestinationWithPathProblem
>

export const encryptionEventDefinitions = {
  'encryption-failed': defineProblem<DeviceFailure>({
    meaning:
      'The agent cannot set up the WireGuard device. Packets to hosts that encrypt are dropped, never sent in plaintext.',
    examples: [
      {
        error: 'Linux 6.8.0-1010-aws lacks the module wireguard; wireguard-go is not on the PATH',
        isProgramMissing: true,
      },
      { error: 'cannot give starling-w UDP port 7873: EADDRINUSE' },
    ],
    describe: (note) =>
      warningMessage(
        `cannot encrypt: ${note.error}`,
        `${adviceForDeviceFailure(note)}; the agent tries again`,
      ),
    check: '`modprobe wireguard`; `ss -ulpn`',
    fix: 'Install WireGuard, or free the port. The agent tries again by itself.',
  }),
  'encryption-in-userspace': defineLogEvent({
    meaning:
      'The kernel has no WireGuard, so the agent started [wireguard-go](../reference/encryption.md#without-the-kernel-module).',
    examples: [{}],
    describe: () =>
      warningMessage(
        "encrypting with wireguard-go: it is slower, and traffic stops when the agent's service or container stops",
        'use Linux 5.6 or later; starling doctor says how to get its module wireguard',
      ),
  }),
  'encryption-refused': defineProblem<{
    node: NodeId
    name: string
    why: Exclude<EncryptionRefusalReason, 'no-relay'>
  }>({
    meaning:
      'Two hosts exchange no packets: one requires encryption and the other has none, or a key is not proven.',
    examples: (['required-here', 'required-there', 'unproven-key'] as const).map((why) => ({
      node: exampleNodeId,
      name: exampleNodeName,
      why,
    })),
    describe: ({ name, why }) => {
      const [cause, fix] = (
        {
          'required-here': [
            'this host requires encryption, and that one offers none',
            `run starling set encrypt=required on ${name}; upgrade it first if it has no such command`,
          ],
          'required-there': ['it requires encryption', 'run starling set encrypt=required here'],
          'unproven-key': [
            'its WireGuard key is not its own',
            `no genuine agent does that: remove ${name} from the cluster (docs/guides/lock-out.md)`,
          ],
        } as const
      )[why]
      return warningMessage(`no packets pass to ${name}: ${cause}`, fix)
    },
    check: '`starling status` lists the hosts that do not encrypt',
    fix: '`starling set encrypt=required` waits for all hosts. By hand, set `encrypt: on` on all hosts before `required` on any.',
  }),
  'encrypted-path-silent': defineProblem<SilentEncryptedPath>({
    meaning: 'Nothing answers through WireGuard. The path stays encrypted.',
    examples: [
      exampleSilentPath,
      { ...exampleSilentPath, port: 0, endpoints: [] },
      { ...exampleSilentPath, port: 0, endpoints: [], seenAt: '203.0.113.7' },
      { ...exampleSilentPath, port: 0, ownPort: 0, endpoints: [], relay: 'h1' },
      { ...exampleSilentPath, silence: 'unrouted' },
    ],
    describe: (note) =>
      warningMessage(
        `no encrypted packets pass to ${note.prefix} of ${note.name}${note.relay && ` through ${note.relay}`}${note.endpoints.length > 0 ? `: nothing answers at ${note.endpoints.join(' or ')}` : ''}`,
        adviceForSilentPath(note),
      ),
    check: '`wg show starling-w` shows the last handshake',
    fix: 'Open UDP port 7873 of each host that is not behind NAT.',
  }),
  /** `outside` is this host's public address, as hosts beyond its NAT see it. */
  'relay-missing': defineProblem<{ node: NodeId; name: string; outside: string }>({
    meaning:
      'Two hosts are behind NAT at different sites, and have no [relay](../guides/nat.md) in common.',
    examples: [{ node: exampleNodeId, name: exampleNodeName, outside: '203.0.113.7' }],
    describe: ({ name, outside }) =>
      warningMessage(
        `no packets pass to ${name}: both hosts are behind NAT, and no host relays between them`,
        `run a host that both can reach, with --encrypt and without --refuse-relay; if ${outside} leads to this one, set --public-address ${outside} here`,
      ),
    check: '`starling status` on both hosts names their relays',
  }),
  'relays-changed': defineLogEvent<{ names: readonly string[] }>({
    meaning:
      'This host is behind NAT or lacks an address family, and accepts these hosts as relays.',
    examples: [{ names: ['h1', 'h2'] }, { names: [] }],
    describe: ({ names }) =>
      infoMessage(
        names.length > 0
          ? `relays, which see packets to other sites in plaintext: ${names.join(', ')}`
          : 'this host has no relay',
      ),
  }),
  /**
   * `outside` is this host's public address if it is behind NAT. It is empty if hosts on other networks can dial this
   * host.
   */
  'nat-changed': defineLogEvent<{ outside: string }>({
    meaning: 'A peer sees this host at another address and cannot dial it, or that has ended.',
    examples: [{ outside: '203.0.113.7' }, { outside: '' }],
    describe: ({ outside }) =>
      infoMessage(
        outside ? `this host is behind NAT, at ${outside}` : 'this host is no longer behind NAT',
      ),
  }),
}

function adviceForDeviceFailure({ error, isProgramMissing }: DeviceFailure): string {
  if (isProgramMissing)
    return `${adviceIfModulesMissing(error) ?? 'use Linux 5.6 or later'}; apt-get install wireguard-go works without the module`
  if (error.includes('EADDRINUSE')) return 'free the port, or set another wireguardPort'
  return error.includes('wireguard-go')
    ? 'wireguard-go needs /dev/net/tun and a /run/wireguard of its own'
    : 'dmesg may say more'
}

function adviceForSilentPath({
  silence,
  name,
  relay,
  port,
  ownPort,
  seenAt,
}: SilentEncryptedPath): string {
  if (silence === 'unrouted') return `run starling status on ${name}, which has no route back`
  if (relay) return `run starling status on ${relay}`
  const ports = [
    port && `UDP port ${port} of ${name}`,
    ownPort && `UDP port ${ownPort} of this host`,
  ]
  const moved = seenAt
    ? `; or the public address has changed, since ${name} sees this host at ${seenAt}: set --public-address ${seenAt}`
    : ''
  return `a firewall may drop the packets: open ${ports.filter(Boolean).join(' and ')}${moved}`
}
