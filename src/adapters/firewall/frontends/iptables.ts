/** Opens a firewall that is written directly in iptables. */

import { existsSync } from 'node:fs'
import type { Family } from '../../../core/ip/address.ts'
import { hostPath } from '../../../ports/host-path.ts'
import type { ChainRefusal } from '../refusals.ts'
import {
  type FirewallFrontend,
  type FirewallStep,
  type FrontendSite,
  gatewayOpenings,
  isRefusedByPolicy,
  poolOf,
} from './frontend.ts'

/** The files from which Debian and Red Hat load the rules at boot. */
const savedRulesFiles: Readonly<Record<Family, readonly string[]>> = {
  4: ['/etc/iptables/rules.v4', '/etc/sysconfig/iptables'],
  6: ['/etc/iptables/rules.v6', '/etc/sysconfig/ip6tables'],
}

export const iptables: FirewallFrontend = {
  name: 'iptables',
  manages: ({ chain: { origin } }) => origin.type === 'iptables',
  stepsToOpen: (refusals, site) =>
    refusals.flatMap((refusal) => {
      const { flow, chain } = refusal
      const { origin } = chain
      if (origin.type !== 'iptables' || origin.table !== 'filter') return []
      const program = `${flow.family === 4 ? 'iptables' : 'ip6tables'}${origin.isLegacy ? '-legacy' : ''}`
      const file = savedRulesFiles[flow.family].find((path) => existsSync(hostPath(path)))
      const place = `${isRefusedByPolicy(refusal) ? '-A' : '-I'} ${origin.chain}`
      return matchesFor(refusal, site).flatMap((match): FirewallStep[] => {
        const rule = `${place} ${match} -j ACCEPT`
        const line = `${program} ${rule}`
        if (!file) return [{ type: 'manual', line, remark: unsavedRemark }]
        // Edit the file, because saving all running rules would also save those of Docker and starling.
        const edit = `sed -i '/^\\*filter/,/^COMMIT/s|^COMMIT|${rule}\\n&|' ${file}`
        return [line, edit].map((each) => ({ type: 'manual', line: each }))
      })
    }),
}

const unsavedRemark =
  'This host has no file of saved rules, so also add the commands to the script that sets up its firewall.'

function matchesFor(refusal: ChainRefusal, site: FrontendSite): string[] {
  const { need, flow } = refusal
  switch (need.kind) {
    case 'port':
    case 'outgoing':
      return [
        `${'isToContainers' in need ? `-o ${flow.oif} ` : ''}-p ${need.protocol} --dport ${need.port}`,
      ]
    case 'listed':
      return [
        `-s ${need.from.text} -d ${poolOf(refusal, site)}`,
        `-s ${poolOf(refusal, site)} -d ${need.from.text} -m conntrack --ctstate RELATED,ESTABLISHED`,
      ]
    case 'gateway-port':
      return gatewayOpenings(refusal, site, '+').map(
        (each) =>
          `${'link' in each ? `-i ${each.link}` : `-s ${each.from.text}`} -d ${each.pool.text} -p ${flow.protocol} --dport ${need.port}`,
      )
    case 'forwarding':
      return flow.iif === site.bridge
        ? [`-i ${site.bridge}`, `-o ${site.bridge} -m conntrack --ctstate RELATED,ESTABLISHED`]
        : site.pools
            .filter(({ family }) => family === flow.family)
            .map(({ text }) => `-o ${site.bridge} -s ${text}`)
    case 'relay':
      return [`-i ${need.device} -o ${need.device}`]
    case 'dnat':
      return []
    default:
      return need satisfies never
  }
}
