/** Defines the diagnostic codes and messages for container DNS. */

import { defineProblem, type ReportedProblemFields, warningMessage } from '../../core/codes/code.ts'
import { commandsOr, type FirewallCommands } from '../../core/codes/host.ts'
import { formatCountedNoun } from '../../core/text/format-list.ts'

declare module '../../core/vocabulary/note.ts' {
  interface FeatureLogEventDefinitions {
    names: typeof dnsMessages
  }
}

export const dnsMessages = {
  'dns-failed': defineProblem<ReportedProblemFields>({
    meaning:
      'The resolver does not run, another program has its port, or the agent cannot write its files. Routing goes on, but containers cannot look up names.',
    examples: [{ subject: 'port 7853', reason: 'cannot listen on 172.16.8.1 (EADDRINUSE)' }],
    describe: ({ subject, reason }) =>
      warningMessage(
        `containers cannot look up names (${subject}): ${reason}`,
        reason.startsWith('cannot listen')
          ? 'ss -tulpn sport 7853 shows who has the port; bind that program to its own addresses, or set dns to false'
          : 'check that /run has room, and run starling up, which starts the resolver',
      ),
    check:
      '`ss -tulpn sport 7853`; `journalctl -u starling-resolver` or `docker logs starling-resolver`',
    fix: 'Run `starling up`. If the port was taken, free it first, and restart the containers that started meanwhile.',
  }),
  /** `subject` is where the resolvers are configured: resolv.conf or the `dnsResolver` setting. */
  'dns-no-resolver': defineProblem<ReportedProblemFields>({
    meaning:
      'The host has no resolver that answers, so containers that use ours find only the names of the cluster.',
    examples: [
      { subject: '/etc/resolv.conf', reason: 'lists only resolvers that do not answer (10.0.1.1)' },
    ],
    describe: ({ subject, reason }) =>
      warningMessage(
        `containers cannot look up outside names: ${subject} ${reason}`,
        'repair the resolver, or set dnsResolver to one that works (none if this host has none)',
      ),
    check: '`dig @ADDRESS example.com`',
    fix: 'Repair the resolver, or set `dnsResolver`. The agent tries again every few seconds. In a container that `starling up` did not make, it sees the copy of `/etc/resolv.conf` that its runtime made.',
  }),
  'dns-dropped': defineProblem<{ bridge: string; family: 4 | 6; rule: string } & FirewallCommands>({
    meaning:
      "The host's firewall drops the queries that containers send to their gateway, as ufw does by default. They cannot look up any name.",
    examples: [
      {
        family: 4,
        bridge: 'starling0',
        rule: 'policy drop of INPUT (iptables, table filter)',
        commands: ['ufw allow in on starling0 to 10.48.0.0/12 port 53 comment starling'],
      },
    ],
    describe: ({ family, bridge, rule, commands }) =>
      warningMessage(
        `the firewall drops IPv${family} DNS queries from ${bridge}: ${rule}`,
        commandsOr(commands, `accept UDP and TCP port 53 from ${bridge} before that rule`),
      ),
    check: '`iptables -S INPUT`; `nft list ruleset`',
    fix: 'Run the commands in the message, which accept UDP and TCP port 53 from the bridge. A container with several networks sends its queries through the one with its default route.',
  }),
  'names-left-out': defineProblem<{ containers: number }>({
    meaning:
      "A host's list of names holds about 2 MiB, and this one is full. Other hosts cannot look up the containers that are left out.",
    examples: [{ containers: 12 }],
    describe: ({ containers }) =>
      warningMessage(
        `other hosts cannot look up ${formatCountedNoun(containers, 'container')} of this host, because its list of names is full`,
        'use fewer aliases, or move containers to another host',
      ),
    check: '`starling ip list`',
  }),
  'dns-off': {
    meaning: 'The setting dns is off, so this agent keeps no list of names.',
    fix: 'Start it with --dns.',
  },
}
