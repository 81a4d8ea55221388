/** Codes about the names of containers. */

import { problem, type Reported, warn } from '../../core/codes/code.ts'
import type { Blockage } from '../../core/kernel/resources.ts'
import { counted } from '../../core/text/listed.ts'

declare module '../../core/note.ts' {
  interface FeatureCodes {
    names: typeof codes
  }
}

export const codes = {
  'dns-failed': problem<Reported>({
    meaning:
      "The agent cannot answer DNS, because another program has its port. Routing goes on, the host's resolver answers outside names, and runtimes are not told of the agent's.",
    examples: [{ subject: 'port 7853', reason: 'cannot listen on 172.16.8.1 (EADDRINUSE)' }],
    describe: ({ subject, reason }) =>
      warn(
        `containers cannot look up names on ${subject}: ${reason}`,
        'ss -tulpn sport 7853 shows who has the port; bind that program to its own addresses, or set dns to false',
      ),
    check: '`ss -tulpn sport 7853`',
    fix: 'Free the port; the agent tries again every second. Restart the containers that started meanwhile.',
  }),
  /** `subject`: where the resolvers are listed. */
  'dns-no-resolver': problem<Reported>({
    meaning:
      'The agent has no resolver that answers, so containers that use it find only the names of the cluster.',
    examples: [
      { subject: '/etc/resolv.conf', reason: 'lists only resolvers that do not answer (10.0.1.1)' },
    ],
    describe: ({ subject, reason }) =>
      warn(
        `containers cannot look up outside names: ${subject} ${reason}`,
        'repair the resolver, or set dnsResolver to one that works (none if this host has none)',
      ),
    check: '`dig @ADDRESS example.com`',
    fix: 'Repair the resolver, or set `dnsResolver`. The agent tries again every few seconds. In a container it sees the copy of `/etc/resolv.conf` that its runtime made.',
  }),
  'dns-dropped': problem<{ bridge: string } & Pick<Blockage, 'family' | 'rule'>>({
    meaning:
      "The host's firewall drops the queries that containers send to their gateway, as ufw does by default. They cannot look up any name.",
    examples: [
      { family: 4, bridge: 'starling0', rule: 'policy drop of INPUT (iptables, table filter)' },
    ],
    describe: ({ family, bridge, rule }) =>
      warn(
        `the firewall drops IPv${family} DNS queries from ${bridge}: ${rule}`,
        `accept UDP and TCP port 53 from ${bridge} before that rule; with ufw: ufw allow in on ${bridge} to any port 53`,
      ),
    check: '`iptables -S INPUT`; `nft list ruleset`',
    fix: 'Accept UDP and TCP port 53 from the bridge. With firewalld, add the service `dns` to the zone of the bridge. A container with several networks sends its queries through the one with its default route.',
  }),
  'names-left-out': problem<{ containers: number }>({
    meaning:
      "This host's names do not fit into its record. The newest containers have addresses, but only this host can look them up.",
    examples: [{ containers: 12 }],
    describe: ({ containers }) =>
      warn(
        `other hosts cannot look up ${counted(containers, 'container')} of this host, whose names do not fit into its record`,
        'use shorter names or fewer aliases, or move containers to other hosts',
      ),
    check: '`starling ip list`',
  }),
  'dns-off': {
    meaning: 'The setting dns is off, so this agent keeps no list of names.',
    fix: 'Start it with --dns.',
  },
}
