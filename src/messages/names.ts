/** Messages about the names of containers. */

import { counted } from '../core/listed.ts'
import { type Messages, warn } from './message.ts'

export const nameMessages = {
  'dns-failed': {
    meaning:
      'The agent cannot answer DNS at its gateway, because another program has port 53 or the agent may not take it. Routing goes on, and runtimes are not told of the resolver.',
    examples: [
      {
        code: 'dns-failed',
        subject: 'port 53',
        reason: 'cannot listen on 172.16.8.1 (EADDRINUSE)',
      },
      { code: 'dns-failed', subject: 'port 53', reason: 'cannot listen on 172.16.8.1 (EACCES)' },
    ],
    describe: ({ subject, reason }) =>
      warn(
        `containers cannot look up names on ${subject}: ${reason}`,
        reason.includes('EACCES')
          ? 'give the agent the capability NET_BIND_SERVICE, or set dns to false'
          : 'ss -tulpn sport 53 shows who has the port; bind that program to its own addresses, or set dns to false',
      ),
    check: '`ss -tulpn sport 53`',
    fix: 'For dnsmasq, set `bind-dynamic` and `except-interface=starling0`. The agent tries again every second. Restart the containers that started meanwhile.',
  },
  'dns-dropped': {
    meaning:
      "The host's firewall drops the queries that containers send to their gateway, as ufw does by default. They cannot look up any name.",
    examples: [
      {
        code: 'dns-dropped',
        family: 4,
        bridge: 'starling0',
        rule: 'policy drop of INPUT (iptables, table filter)',
      },
    ],
    describe: ({ family, bridge, rule }) =>
      warn(
        `the firewall drops IPv${family} DNS queries from ${bridge}: ${rule}`,
        `accept UDP and TCP port 53 from ${bridge} before that rule; with ufw: ufw allow in on ${bridge} to any port 53`,
      ),
    check: '`iptables -S INPUT`; `nft list ruleset`',
    fix: 'With firewalld, add the service `dns` to the zone of the bridge.',
  },
  'docker-names-missing': {
    meaning:
      "The agent cannot reach Docker's API, which tells the names of its containers. They have addresses, but other hosts cannot look them up.",
    examples: [
      {
        code: 'docker-names-missing',
        subject: 'Docker',
        reason: 'cannot talk to the Docker of /run/docker.sock: connect ENOENT',
      },
    ],
    describe: ({ subject, reason }) =>
      warn(
        `new containers of ${subject} have no names: ${reason}`,
        "set dockerSocket to Docker's socket, and mount it if the agent runs in a container",
      ),
    check: '`starling config`; `starling ip list`',
    fix: 'See [names.md](names.md#docker). With `dockerSocket: none` the agent does not ask.',
  },
  'names-left-out': {
    meaning:
      "This host's names do not fit into its record. The newest containers have addresses, but only this host can look them up.",
    examples: [{ code: 'names-left-out', containers: 12 }],
    describe: ({ containers }) =>
      warn(
        `other hosts cannot look up ${counted(containers, 'container')} of this host, whose names do not fit into its record`,
        'use shorter names or fewer aliases, or move containers to other hosts',
      ),
    check: '`starling ip list`',
  },
} satisfies Partial<Messages>
