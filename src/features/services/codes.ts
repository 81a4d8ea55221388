/** Defines the diagnostic codes and messages for service addresses. */

import {
  debugMessage,
  defineLogEvent,
  defineProblem,
  infoMessage,
  type ReportedProblemFields,
  warningMessage,
} from '../../core/codes/code.ts'
import { formatCountedNoun, formatShortList } from '../../core/text/format-list.ts'
import { quoteShellWord } from '../../core/text/shell-word.ts'

declare module '../../core/vocabulary/note.ts' {
  interface FeatureLogEventDefinitions {
    services: typeof serviceMessages
  }
}

export const serviceMessages = {
  'service-unready': defineProblem<{
    service: string
    cause: string
    isEmpty: boolean
    others: number
  }>({
    meaning:
      'A service has no ready container, so its addresses refuse connections. Every host reports the first five.',
    examples: [
      {
        service: 'api.shop',
        cause: 'no container is ready: shop-api-1 on h2 (its health check fails)',
        isEmpty: false,
        others: 0,
      },
      { service: 'api.shop', cause: 'it has no container', isEmpty: true, others: 3 },
    ],
    describe: ({ service, cause, isEmpty, others }) =>
      warningMessage(
        `the service ${service} refuses connections, because ${cause}${others > 0 ? `; so ${others === 1 ? 'does' : 'do'} ${formatCountedNoun(others, 'other')}` : ''}`,
        isEmpty
          ? `start one; if the service has gone for good, run starling services ${quoteShellWord(service)} --forget`
          : 'repair or start a container; starling services lists all',
      ),
    check: '`starling services`',
    fix: 'A service without containers is forgotten after a day.',
  }),
  'service-label-wrong': defineProblem<{ container: string; mistake: string }>({
    meaning: 'A label of a container cannot be read, so the container belongs to no service.',
    examples: [
      {
        container: 'shop-api-1',
        mistake: 'starling.check has "http": write one TCP port, such as 8080',
      },
    ],
    describe: ({ container, mistake }) =>
      warningMessage(
        `${container} is in no service, because its label ${mistake}`,
        'correct the label and create the container again; docs/guides/services.md shows the forms',
      ),
    check: '`docker inspect CONTAINER`',
  }),
  'service-address-refused': defineProblem<
    Record<'container' | 'service' | 'asked' | 'cause', string>
  >({
    meaning:
      'A service does not get the address that a container asks for. The container serves at the addresses that the service has.',
    examples: [
      {
        container: 'shop-api-1',
        service: 'api.shop',
        asked: '172.31.0.10',
        cause: 'the service db.shop has it',
      },
    ],
    describe: ({ container, service, asked, cause }) =>
      warningMessage(
        `${container} cannot give ${service} the address ${asked}, because ${cause}`,
        asked === 'auto'
          ? 'widen the pool: see docs/guides/pool.md'
          : 'change its label starling.address, or remove the other container',
      ),
    check: '`starling explain ADDRESS`',
  }),
  'lan-address-refused': defineProblem<Record<'container' | 'address' | 'cause', string>>({
    meaning: 'This host does not take the address that the label `starling.lan` names.',
    examples: [
      {
        container: 'shop-web-1',
        address: '192.168.1.200',
        cause: 'another machine answers for it, with the MAC address 52:54:00:12:34:56',
      },
    ],
    describe: ({ container, address, cause }) =>
      warningMessage(
        `${container} does not get the LAN address ${address}, because ${cause}`,
        "give its label starling.lan a free address of this host's LAN",
      ),
    check: '`ip neighbour show ADDRESS`',
  }),
  'lan-answers-dropped': defineProblem<{ container: string }>({
    meaning:
      "A container answers its gateway, but not this host's address on the LAN. So its LAN address is dead while this host holds it.",
    examples: [{ container: 'shop-web-1' }],
    describe: ({ container }) =>
      warningMessage(
        `${container} cannot answer clients of its LAN address: its default route is missing, or is on another network and a strict rp_filter drops the packets`,
        'make its other network internal (Compose: internal: true), or set net.ipv4.conf.all.rp_filter=2 on the host and in the container',
      ),
    check: '`ip route` in the container; `sysctl -ar "\\.rp_filter"` there and on the host',
  }),
  'service-name-taken': defineProblem<Record<'container' | 'name', string>>({
    meaning:
      "A container without a project has a name such as `db.shop`, which a project's service or other containers have too. They keep the name.",
    examples: [{ container: 'db.shop', name: 'db.shop' }],
    describe: ({ container, name }) =>
      warningMessage(
        `the name ${name} does not lead to the service of the container ${container}, because a project or other containers have that name`,
        'give the container another name or first alias',
      ),
    check: '`starling names`',
  }),
  'services-shadowed': defineProblem<{ subnets: readonly string[] }>({
    meaning:
      'Service addresses lie where this host has another network or route. That keeps its packets, so this host cannot call those services.',
    examples: [{ subnets: ['172.31.192.0/22'] }],
    describe: ({ subnets }) =>
      warningMessage(
        `this host cannot call the services in ${formatShortList(subnets)}, where it has another network`,
        'renumber that network, or give those services other addresses with the label starling.address',
      ),
    check: '`ip route show root PREFIX`; `ip route show match PREFIX`',
  }),
  'services-left-out': defineProblem<{ services: number }>({
    meaning:
      "A host's list of services holds about 2 MiB, and this one is full. Other hosts send no connections to the containers that are left out.",
    examples: [{ services: 12 }],
    describe: ({ services }) =>
      warningMessage(
        `other hosts miss ${formatCountedNoun(services, 'line')} of this host's list of services, because the list is full`,
        'use shorter names, or move containers to another host',
      ),
    check: '`starling services` on another host',
  }),
  'services-failed': defineProblem<ReportedProblemFields>({
    meaning: 'The kernel refuses something that service addresses need. The agent tries again.',
    examples: [
      {
        subject: 'move connections away from a container',
        reason: 'the kernel refuses a dump: EINVAL',
      },
    ],
    describe: ({ subject, reason }) =>
      warningMessage(
        `service addresses cannot ${subject}: ${reason}`,
        'on the host, run modprobe nf_conntrack_netlink, and read dmesg',
      ),
    check: '`dmesg`',
  }),
  'services-found': defineLogEvent({
    meaning: 'The agent has seen its first service, and loads the code for service addresses.',
    examples: [{}],
    describe: () => infoMessage('the cluster has a service'),
  }),
  'services-written': defineLogEvent({
    meaning:
      'The rules for service addresses have lost a container, or those of this host have changed.',
    examples: [{}],
    describe: () => debugMessage('wrote the rules for service addresses'),
  }),
  'service-in-use': {
    meaning: 'A service that has containers cannot be forgotten.',
    fix: 'Remove its containers first. If their host is dead, evict it.',
  },
}
