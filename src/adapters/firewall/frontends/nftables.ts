/** Opens a firewall that is written directly in nftables. */

import { existsSync } from 'node:fs'
import { nftKeywordByFamily } from '../../../core/kernel/tables/table.ts'
import { quoteShellWord } from '../../../core/text/shell-word.ts'
import { hostPath } from '../../../ports/host-path.ts'
import { readFileOrEmpty } from '../config-files.ts'
import {
  type FirewallFrontend,
  isRefusedByPolicy,
  joinOptions,
  type Opening,
  openingsFor,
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
      const ip = nftKeywordByFamily[refusal.flow.family]
      const rules = openingsFor(refusal, site, '*').map(
        (opening) => `${verb} rule ${chain} ${formatMatch(opening, ip)} accept`,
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

const formatMatch = ({ iif, oif, from, to, protocol, port, isEstablished }: Opening, ip: string) =>
  joinOptions({
    iifname: iif && `"${iif}"`,
    oifname: oif && `"${oif}"`,
    [`${ip} saddr`]: from,
    [`${ip} daddr`]: to,
    [`${protocol ?? 'meta l4proto { tcp, udp } th'} dport`]: port,
    'ct state': isEstablished && 'established,related',
  })
