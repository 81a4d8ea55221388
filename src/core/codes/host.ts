/** Event and problem codes about the host: its uplink, kernel, bridge, forwarding, firewall and disk. */

import type { BlockingFirewallRule } from '../kernel/resources.ts'
import type { MissingUplinkReason } from '../kernel/uplink.ts'
import { unreachable } from '../step/invariant.ts'
import { formatShortList } from '../text/format-list.ts'
import { adviceIfModulesMissing, consequencesOfMissingModules } from '../text/kernel-modules.ts'
import { adviceIfNftCrashed } from '../text/nft-crash.ts'
import {
  type DiagnosticMessage,
  defineLogEvent,
  defineProblem,
  errorMessage,
  infoMessage,
  type ReportedProblemFields,
  warningMessage,
} from './code.ts'

export const hostEventDefinitions = {
  'uplink-located': defineLogEvent<{ name: string; nextHops: readonly string[] }>({
    meaning: 'The agent found, or changed, the interface that leads to other hosts.',
    examples: [{ name: 'eth0', nextHops: ['10.0.1.73'] }],
    describe: ({ name, nextHops }) => infoMessage(`next hop ${nextHops.join(', ')} on ${name}`),
  }),
  'uplink-missing': defineProblem<{ lack: MissingUplinkReason }>({
    meaning:
      'The link to the other hosts is down, no interface leads to them, several might, or `--interface` names none that exists. Others cannot route to this host.',
    examples: [
      { lack: { type: 'none' } },
      { lack: { type: 'down', name: 'eth0' } },
      { lack: { type: 'several', names: ['eth0', 'eth1'] } },
      { lack: { type: 'absent', wanted: 'eth9', names: ['eth0'] } },
    ],
    describe: ({ lack }) => describeMissingUplink(lack),
    check: '`ip -br address`',
    fix: 'Check the cable. Otherwise give an interface an address, or name the right one: `--interface` or `--next-hop`.',
  }),
  'kernel-resync': defineLogEvent<{ reason: string }>({
    meaning:
      "The agent reads the kernel's routes again: somebody asked, or notifications were lost.",
    examples: [{ reason: 'asked for' }],
    describe: ({ reason }) => infoMessage(`reading the kernel's routes again: ${reason}`),
  }),
  'kernel-unreadable': defineProblem<{ reason: string }>({
    meaning: 'The kernel did not answer. Routes stay, but the agent does not notice changes.',
    examples: [{ reason: 'ENOBUFS' }],
    describe: ({ reason }) =>
      warningMessage(
        `cannot read the kernel's routes: ${reason}`,
        'the agent tries again; if this persists, restart it',
      ),
    check: '`dmesg | tail`',
  }),
  'kernel-forbidden': defineLogEvent({
    meaning: 'The agent cannot write routes. Those in the kernel stay.',
    examples: [{}],
    describe: () =>
      errorMessage(
        'the kernel refuses route changes: no CAP_NET_ADMIN',
        'run as root or add the capability NET_ADMIN',
      ),
  }),
  'monitor-died': defineProblem<ReportedProblemFields>({
    meaning:
      'The process that reads kernel notifications ended several times, usually for lack of memory. Until it is back, the agent reads routes at intervals.',
    examples: [{ subject: 'kernel monitor', reason: 'SIGKILL' }],
    describe: ({ subject, reason }) =>
      warningMessage(
        `the ${subject} ended: ${reason}`,
        'the agent starts it again; dmesg may say what killed it',
      ),
    check: '`dmesg | tail`',
    fix: 'Give the agent [more memory](../reference/requirements.md#sizing) (`MemoryMax=`, `docker update --memory`).',
  }),
  'bridge-configured': defineLogEvent<{ name: string; addresses: readonly string[] }>({
    meaning: 'The bridge is up, with the gateway addresses.',
    examples: [{ name: 'starling0', addresses: ['172.16.8.1/22'] }],
    describe: ({ name, addresses }) =>
      infoMessage(`bridge ${name} has ${addresses.join(', ') || 'no address'}`),
  }),
  /** `ports` names the container interfaces that were reattached to the bridge `name`. */
  'ports-restored': defineLogEvent<{ name: string; ports: readonly string[] }>({
    meaning:
      'Another program took containers off the bridge. The agent put them back within a second.',
    examples: [{ name: 'starling0', ports: ['veth7f3a'] }],
    describe: ({ name, ports }) =>
      warningMessage(
        `another program took ${formatShortList(ports)} off ${name}: put back`,
        'tell it to leave the bridge and its ports alone: starling doctor names NetworkManager and systemd-networkd',
      ),
  }),
  'bridge-failed': defineProblem<{ name: string; error: string }>({
    meaning:
      'There is no bridge: something else has its name, or the kernel [lacks the module](../reference/requirements.md#kernel-modules). New containers have no gateway.',
    examples: [{ name: 'starling0', error: 'EEXIST' }],
    describe: ({ name, error }) =>
      warningMessage(
        `cannot set up bridge ${name}: ${error}`,
        adviceIfModulesMissing(error, consequencesOfMissingModules.bridge) ??
          'fix the cause, or start with --bridge none; the agent tries again',
      ),
    check: '`ip -d link show starling0`',
    fix: 'Remove what has the name (`ip link delete starling0`), or set another `--bridge`.',
  }),
  'tunnel-failed': defineProblem<{ error: string }>({
    meaning:
      'The agent cannot set up the interface for tunnels. Without it, this host reaches no hosts behind routers.',
    examples: [
      { error: 'cannot create starling-x: EEXIST' },
      { error: 'Linux 5.15.0-1034-raspi lacks the module vxlan' },
    ],
    describe: ({ error }) =>
      warningMessage(
        `cannot set up the tunnel to hosts behind routers: ${error}`,
        /EEXIST|EADDRINUSE/.test(error)
          ? 'free its UDP port, or set another tunnelPort on all hosts; the agent tries again'
          : (adviceIfModulesMissing(error, consequencesOfMissingModules.tunnel) ??
              'the agent tries again; dmesg may say more'),
      ),
    check: '`ip -d link show type vxlan`; `modprobe vxlan`',
    fix: 'Another VXLAN interface may have the port. Give all hosts another `tunnelPort`.',
  }),
  'forwarding-off': defineProblem<{ error: string }>({
    meaning:
      'IP forwarding is off, and the agent cannot switch it on, as in a container. Containers reach nothing outside their host.',
    examples: [{ error: 'net.ipv4.ip_forward cannot be set to 1 (EROFS)' }],
    describe: ({ error }) =>
      warningMessage(
        `IP forwarding is off and cannot be set: ${error}`,
        'set net.ipv4.ip_forward=1 (and net.ipv6.conf.all.forwarding=1) on the host',
      ),
    check: '`sysctl net.ipv4.ip_forward`',
    fix: '[Set it on the host](../reference/container.md#prepare-the-host). The agent notices by itself.',
  }),
  /**
   * The agent switched IP forwarding on. `how` is `'again'` if another program had switched it off, and `'first'`
   * otherwise.
   */
  'forwarding-restored': defineLogEvent<{ settings: readonly string[]; how: 'first' | 'again' }>({
    meaning:
      'Normal at the first start on a host. Later: another process had switched forwarding off.',
    examples: (['first', 'again'] as const).map((how) => ({
      settings: ['net.ipv4.ip_forward'],
      how,
    })),
    describe: ({ settings, how }) =>
      how === 'first'
        ? infoMessage(`switched IP forwarding on: ${settings.join(', ')}`)
        : warningMessage(
            `another process switched IP forwarding off; it is on again: ${settings.join(', ')}`,
            'find what sets it: grep -r forward /etc/sysctl.conf /etc/sysctl.d /etc/ufw',
          ),
  }),
  'forward-policy-set': defineLogEvent<{ family: 4 | 6 }>({
    meaning:
      'starling switched forwarding on before Docker did, so it has [set the policy](../reference/firewall.md#hosts-with-docker) that Docker would have set.',
    examples: [{ family: 4 }],
    describe: ({ family }) => infoMessage(describeDropPolicy(family)),
  }),
  'firewall-failed': defineProblem<{ part: string; error: string; isProgramMissing?: true }>({
    meaning:
      '`nft` or `iptables` is missing or fails, the kernel [lacks a module](../reference/requirements.md#kernel-modules), or another program has locked a table that drops forwarded packets. Rules that exist stay in force. Without them containers may not reach the outside, or one another. While iptables cannot be read, `openForward` keeps all strangers out.',
    examples: [
      { part: 'masquerade', error: 'nft is not there', isProgramMissing: true },
      { part: 'opening', error: 'iptables is not there', isProgramMissing: true },
      { part: 'tunnel', error: 'nft did not end within 10 s' },
    ],
    describe: ({ part, error, isProgramMissing }) =>
      warningMessage(
        `cannot update ${describeRuleGroup(part)}: ${error}`,
        isProgramMissing
          ? (missingProgramAdvice[part] ?? installNftAdvice)
          : (adviceIfNftCrashed(error) ??
              adviceForRawSocket(error) ??
              adviceIfModulesMissing(error, consequencesByRuleGroup[part]) ??
              'the agent tries again; nft list ruleset shows which rules are in force'),
      ),
    check: '`nft list table inet starling`; `iptables -S FORWARD`',
    fix: 'If the message says that a program is not there, install it or start without the setting. The agent tries again by itself.',
  }),
  'firewall-contested': defineProblem<{ part: string; rule: string }>({
    meaning:
      "Another program has put a rule into one of starling's tables three times within five minutes. The agent removes it each time, but until then the rule may admit packets that starling would drop.",
    examples: [{ part: 'opening', rule: 'iifname "wt0" accept' }],
    describe: ({ part, rule }) =>
      warningMessage(
        `another program keeps changing ${describeRuleGroup(part)}, by adding: ${rule}`,
        "find it with nft monitor, and tell it to leave other programs' tables alone",
      ),
    check: '`nft monitor`',
    fix: "Find the program that writes the rule, and tell it to leave other programs' tables alone. The problem ends five minutes later.",
  }),
  'forward-dropped': defineProblem<{ bridge: string } & BlockingFirewallRule & FirewallCommands>({
    meaning:
      "The host's firewall drops all connections to or from containers of other hosts. dockerd and ufw set such a policy. Rules for some ports or addresses are [no problem](../reference/firewall.md#dropped-forwarding).",
    examples: [
      {
        family: 4,
        bridge: 'starling0',
        link: 'eth0',
        rule: 'policy drop of FORWARD (iptables, table filter)',
        isOpenable: true,
        commands: [],
      },
      {
        family: 6,
        bridge: 'starling0',
        link: 'starling-x',
        rule: 'policy drop of FORWARD (iptables, table mangle)',
        isOpenable: false,
        commands: [],
      },
    ],
    describe: ({ family, bridge, link, rule, isOpenable, commands }) =>
      warningMessage(
        `the firewall drops IPv${family} packets between ${bridge} and ${link}: ${rule}`,
        isOpenable
          ? `start the agent with --open-forward, or accept packets from and to ${bridge} in that chain`
          : commandsOr(
              commands,
              'remove that rule, or accept packets from and to the pool before it',
            ),
      ),
    check: '`starling doctor`; `starling explain FROM TO`',
    fix: 'Start the agent with `--open-forward` if the message suggests it. Otherwise run its commands, or change the rule that it names.',
  }),
  'port-closed': defineProblem<{ ports: readonly string[]; rule: string } & FirewallCommands>({
    meaning:
      "The host's firewall refuses new connections from other hosts to the agent. Existing connections go on, so the cluster may fall apart only at the next restart.",
    examples: [
      {
        ports: ['TCP port 7871', 'UDP port 4790'],
        rule: 'policy drop of INPUT (iptables, table filter)',
        commands: ['ufw allow 7871/tcp comment starling', 'ufw allow 4790/udp comment starling'],
      },
    ],
    describe: ({ ports, rule, commands }) =>
      warningMessage(
        `this host's firewall refuses other hosts on ${ports.join(' and ')}: ${rule}`,
        commandsOr(commands, 'remove that rule, or accept these ports before it'),
      ),
    check: '`ufw status`; `firewall-cmd --list-all`; `nft list ruleset`',
    fix: 'Run the commands in the message, or [`starling up --open-firewall`](../guides/firewall.md).',
  }),
  'outgoing-closed': defineProblem<{ ports: readonly string[]; rule: string } & FirewallCommands>({
    meaning:
      "The host's firewall refuses the agent's own packets to other hosts, or its readiness checks of containers, as after `ufw default deny outgoing`.",
    examples: [
      {
        ports: ['outgoing TCP port 7871'],
        rule: 'policy drop of OUTPUT (iptables, table filter)',
        commands: ['ufw allow out 7871/tcp comment starling'],
      },
    ],
    describe: ({ ports, rule, commands }) =>
      warningMessage(
        `this host's firewall refuses ${ports.join(' and ')}: ${rule}`,
        commandsOr(commands, 'remove that rule, or accept these ports before it'),
      ),
    check: '`ufw status verbose`; `nft list ruleset`',
    fix: 'Run the commands in the message. For other hosts, [`starling up --open-firewall`](../guides/firewall.md) does that too.',
  }),
  'listed-dropped': defineProblem<{ rule: string } & FirewallCommands>({
    meaning:
      'The firewall keeps the machines of `allowFrom` from the containers, and the agent may not open it.',
    examples: [{ rule: 'policy drop of FORWARD (iptables, table mangle)', commands: [] }],
    describe: ({ rule, commands }) =>
      warningMessage(
        `the firewall drops packets from the machines in allowFrom: ${rule}`,
        commandsOr(commands, 'remove that rule, or accept their packets to the pool before it'),
      ),
    check: '`starling explain FROM TO`',
    fix: 'Run the commands in the message, or [`starling up --open-firewall`](../guides/firewall.md).',
  }),
  'dnat-dropped': defineProblem<{ rule: string } & FirewallCommands>({
    meaning:
      "The host's firewall refuses connections that another program redirects, as firewalld does with `StrictForwardPorts=yes`. Service addresses, LAN addresses and the resolver 169.254.83.53 do not work.",
    examples: [{ rule: 'nft inet firewalld filter_FORWARD_dnat: reject', commands: [] }],
    describe: ({ rule, commands }) =>
      warningMessage(
        `the firewall refuses connections that starling redirects to services or to its resolver: ${rule}`,
        commandsOr(
          commands,
          'remove that rule, or accept redirected connections to the pool before it',
        ),
      ),
    check: '`grep StrictForwardPorts /etc/firewalld/firewalld.conf`',
    fix: "Run the command in the message. With firewalld, that [also admits Docker's published ports](../reference/firewall.md#firewalld).",
  }),
  'docker-drops-routed': defineProblem<{ bridge: string; rule: string; opens: boolean }>({
    meaning:
      "Docker 28 and later drops packets from other hosts to a network that lacks the option `nat-unprotected`, such as one that an earlier Docker has created. A network's options cannot be changed.",
    examples: [
      {
        bridge: 'starling0',
        rule: 'iptables -A DOCKER ! -i starling0 -o starling0 -j DROP',
        opens: false,
      },
    ],
    describe: ({ bridge, rule, opens }) =>
      errorMessage(
        `Docker drops packets from other hosts to the containers on ${bridge}, as it does for networks from before Docker 28: ${rule}`,
        opens
          ? 'the agent tries to get past that rule; starling doctor shows what is in its way'
          : 'starling set openForward=true',
      ),
    check: '`iptables -t raw -S PREROUTING`; `iptables -S DOCKER`',
    fix: 'Switch `openForward` on. The agent then lets the packets pass, and the containers keep running.',
  }),
  'sweep-failed': defineLogEvent<{ resource: string; error: string }>({
    meaning:
      'A feature is not in use, and the agent could not make sure that no earlier run left its rules or device.',
    examples: [{ resource: 'guard', error: 'nft did not end within 10 s' }],
    describe: ({ resource, error }) =>
      warningMessage(
        `cannot remove what an earlier run may have left (${resource}): ${error}`,
        'the agent tries again',
      ),
  }),
  'firewall-restored': defineLogEvent<{ part: string }>({
    meaning: 'Another process changed our part of the firewall. The agent put it back at once.',
    examples: [{ part: 'masquerade' }, { part: 'opening' }, { part: 'tunnel' }],
    describe: ({ part }) =>
      warningMessage(
        `another process ${part === 'opening' ? 'removed' : 'changed'} ${describeRuleGroup(part)}: put back`,
        'find what writes to the firewall: nft monitor',
      ),
  }),
  'store-unwritable': defineProblem<ReportedProblemFields>({
    meaning:
      'The state directory is full, read-only or hangs. Routes stay up to date; new claims wait, and a restart may forget the latest changes.',
    examples: [
      { subject: 'known nodes', reason: 'ENOSPC' },
      { subject: "node's own state", reason: 'ENOSPC' },
    ],
    describe: ({ subject, reason }) =>
      warningMessage(
        `cannot store the ${subject}: ${reason}`,
        /ENOSPC|EDQUOT|space|full/.test(reason)
          ? 'free space on the filesystem of the state directory'
          : 'make the state directory writable; dmesg shows errors of its disk',
      ),
    check: '`df /var/lib/starling`',
  }),
}

/** The shell commands that open the firewall, in its own terms. Empty if none is known. */
export interface FirewallCommands {
  readonly commands: readonly string[]
}

export const commandsOr = (commands: readonly string[], advice: string): string =>
  commands.join('; ') || advice

export const describeDropPolicy = (family: 4 | 6): string =>
  `set the policy of IPv${family} FORWARD to DROP in Docker's place, so that this host does not route for other machines`

/**
 * A description of each group of firewall rules, for use in messages. Groups that are not listed get a generic
 * description.
 */
const ruleGroupDescriptions: Readonly<Record<string, string>> = {
  masquerade: 'the rules that masquerade',
  opening: 'the rules for forwarded packets',
  transit: "the rules that let the cluster's packets pass Docker's policy",
  tunnel: 'the rules that keep strangers out of the tunnel',
  'kill-switch': 'the rules that drop plaintext',
  paths: 'the rules that show which paths carry traffic',
  dns: 'the rules that lead DNS queries to the agent',
}

const describeRuleGroup = (part: string): string =>
  ruleGroupDescriptions[part] ?? `the rules for ${part}`

const consequencesByRuleGroup: Readonly<Record<string, string>> = {
  ...consequencesOfMissingModules,
  'kill-switch': consequencesOfMissingModules.encryption,
  dns: 'containers resolve no names',
}

/** iptables needs a raw socket for a rule with an ipset, and its legacy variant for all rules. */
const adviceForRawSocket = (error: string): string | undefined =>
  /^ip6?tables.*(Permission denied|socket to ipset)/.test(error)
    ? 'iptables needs CAP_NET_RAW here: run starling up again as you did to install, or give your own unit or container that capability (--cap-add NET_RAW)'
    : undefined

const installNftAdvice = 'apt-get install nftables brings nft, and the agent tries again'

const missingProgramAdvice: Readonly<Record<string, string>> = {
  masquerade: `${installNftAdvice}; or start without --masquerade`,
  opening:
    'apt-get install nftables iptables brings both, and the agent tries again; or start without --open-forward and --allow-from',
  transit: 'apt-get install iptables brings iptables, and the agent tries again',
  tunnel: `${installNftAdvice}; or start with --tunnel never`,
  'kill-switch': `${installNftAdvice}; with encrypt: required, containers get no address until then`,
  dns: `${installNftAdvice}; or set dns to false`,
}

function describeMissingUplink(reason: MissingUplinkReason): DiagnosticMessage {
  switch (reason.type) {
    case 'none':
      return warningMessage(
        'no interface of this host leads to other hosts: they cannot route to this node',
        'give an interface an address, or set --interface or --next-hop',
      )
    case 'down':
      return warningMessage(
        `this host's link is down: ${reason.name} ${reason.isSetDown ? 'is switched off' : 'has no carrier'}`,
        reason.isSetDown ? `run ip link set ${reason.name} up` : 'check its cable and switch port',
      )
    case 'several':
      return warningMessage(
        `several interfaces may lead to other hosts (${reason.names.join(', ')}), and no setting says which to use`,
        `name it: --interface ${reason.names[0]}, or --next-hop with its address`,
      )
    case 'absent':
      return warningMessage(
        `there is no interface ${reason.wanted}`,
        `set --interface to one that exists: ${reason.names.join(', ')}`,
      )
    default:
      return unreachable(reason)
  }
}
