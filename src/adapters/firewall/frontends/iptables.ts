/** Opens a firewall that is written directly in iptables. */

import { existsSync } from 'node:fs'
import type { Family } from '../../../core/ip/address.ts'
import { hostPath } from '../../../ports/host-path.ts'
import type { FirewallFlow } from '../evaluate-chains.ts'
import {
  type FirewallFrontend,
  type FirewallStep,
  isRefusedByPolicy,
  joinOptions,
  type Opening,
  openingsFor,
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
      return openingsFor(refusal, site, '+').flatMap((opening): FirewallStep[] => {
        const rule = `${place} ${formatMatch(opening, flow)} -j ACCEPT`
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

const formatMatch = (opening: Opening, flow: FirewallFlow): string =>
  joinOptions({
    '-i': opening.iif,
    '-o': opening.oif,
    '-s': opening.from,
    '-d': opening.to,
    '-p': opening.port && flow.protocol,
    '--dport': opening.port,
    '-m conntrack --ctstate': opening.isEstablished && 'RELATED,ESTABLISHED',
  })
