/** Opens a firewall that is written directly in nftables. */

import { existsSync } from 'node:fs'
import { nftKeywordByFamily } from '../../../core/kernel/tables/table.ts'
import { quoteShellWord } from '../../../core/text/shell-word.ts'
import { hostPath } from '../../../ports/host-path.ts'
import { readFileOrEmpty } from '../config-files.ts'
import type { ChainRefusal } from '../refusals.ts'
import {
  type FirewallFrontend,
  type FrontendSite,
  gatewayOpenings,
  isRefusedByPolicy,
  poolOf,
} from './frontend.ts'

/** The file from which the host loads its rules at boot. */
export const nftablesConfigFile = (): string =>
  ['/etc/sysconfig/nftables.conf'].find((path) => existsSync(hostPath(path))) ??
  '/etc/nftables.conf'

export const nftables: FirewallFrontend = {
  name: 'nftables',
  manages: ({ chain: { origin } }) => origin.type === 'nft',
  stepsToOpen(refusals, site) {
    const file = nftablesConfigFile()
    const saved = readFileOrEmpty(hostPath(file))
    const statements = refusals.flatMap((refusal) => {
      const { origin } = refusal.chain
      if (origin.type !== 'nft') return []
      const table = `${origin.family} ${origin.table}`
      const chain = `${table} ${origin.chain}`
      const verb = isRefusedByPolicy(refusal) ? 'add' : 'insert'
      const rules = matchesFor(refusal, site).map(
        (match) => `${verb} rule ${chain} ${match} accept`,
      )
      // A rule for a missing chain would make the whole file fail, and the host boot without a firewall.
      const isInFile =
        saved.includes(`table ${table} {`) && saved.includes(`chain ${origin.chain} {`)
      return isInFile || rules.length === 0
        ? rules
        : [`add table ${table}`, `add chain ${chain}`, ...rules]
    })
    // Do not reload the file, whose `flush ruleset` would delete Docker's rules. Its last line may lack a line break.
    return [...new Set(statements)].map((statement) => ({
      type: 'manual',
      line: `printf '\\n%s\\n' ${quoteShellWord(statement)} | tee -a ${file} | nft -f -`,
    }))
  },
}

function matchesFor(refusal: ChainRefusal, site: FrontendSite): string[] {
  const { need, flow } = refusal
  const ip = nftKeywordByFamily[flow.family]
  switch (need.kind) {
    case 'port':
    case 'outgoing':
      return [
        `${'isToContainers' in need ? `oifname "${flow.oif}" ` : ''}${need.protocol} dport ${need.port}`,
      ]
    case 'listed':
      return [
        `${ip} saddr ${need.from.text} ${ip} daddr ${poolOf(refusal, site)}`,
        `${ip} saddr ${poolOf(refusal, site)} ${ip} daddr ${need.from.text} ct state established,related`,
      ]
    case 'gateway-port':
      return gatewayOpenings(refusal, site, '*').map(
        (each) =>
          `${'link' in each ? `iifname "${each.link}"` : `${ip} saddr ${each.from.text}`} ${ip} daddr ${each.pool.text} meta l4proto { tcp, udp } th dport ${need.port}`,
      )
    case 'forwarding':
      return flow.iif === site.bridge
        ? [`iifname "${site.bridge}"`, `oifname "${site.bridge}" ct state established,related`]
        : site.pools
            .filter(({ family }) => family === flow.family)
            .map(({ text }) => `oifname "${site.bridge}" ${ip} saddr ${text}`)
    case 'relay':
      return [`iifname "${need.device}" oifname "${need.device}"`]
    case 'dnat':
      return []
    default:
      return need satisfies never
  }
}
