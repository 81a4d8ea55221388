/** Stands in for the security tools that change a host's firewall while it runs. */

import { NftablesListener } from '../../../src/adapters/netlink/nftables-listener.ts'
import { families, nftKeywordByFamily } from '../../../src/core/kernel/tables/table.ts'
import { iptablesOf } from './docker-rules.ts'
import { inFamily, sh } from './network.ts'
import type { Ruleset } from './rulesets.ts'

/** Puts a ban by ipset at the top of INPUT and FORWARD, as CrowdSec's bouncer does at each of its starts. */
export function rewriteBans(ruleset: Ruleset): void {
  for (const v of families)
    for (const chain of ['INPUT', 'FORWARD']) {
      const rule = `${chain} -m set --match-set banned${v} src -j DROP`
      sh(`${iptablesOf(ruleset, v)} -D ${rule} || true; ${iptablesOf(ruleset, v)} -I ${rule}`)
    }
}

/** Adds a VPN's kill switch like Mullvad's: one table, which accepts the tunnel and the LAN and rejects the rest. */
export function raiseKillSwitch(): void {
  const toLan = families.map((v) => `${nftKeywordByFamily[v]} daddr ${inFamily('10.0.1.0/24', v)}`)
  const chainAt = (hook: string, more: string) => `chain ${hook} {
    type filter hook ${hook} priority 0; policy drop
    ${['oifname wg0', ...toLan, more].map((match) => `${match} accept`).join('\n')}
    reject
  }`
  const chains = [
    chainAt('output', 'oifname lo'),
    chainAt('forward', 'iifname wg0 ct state established'),
  ]
  sh(
    'nft -f -',
    `table inet vpn\ndelete table inet vpn\ntable inet vpn {\n${chains.join('\n')}\n}\n`,
  )
}

/** Like NetBird, accepts its interface in every forward chain of nftables, and again whenever a chain is declared. */
export class MeshVpn implements AsyncDisposable {
  #isDue = true
  readonly #listener = new NftablesListener({
    onCommit: (changes) => {
      this.#isDue ||= changes.some(({ objectKind }) => objectKind === 'base chain')
    },
    onMissed: () => {
      this.#isDue = true
    },
  })

  /** Returns true if it has inserted a rule. */
  async react(): Promise<boolean> {
    await this.#listener.catchUp()
    if (!this.#isDue) return false
    this.#isDue = false
    const lacking = sh('nft --terse list ruleset')
      .split(/^table /m)
      .filter((table) => !/^(ip6? |inet firewalld )/.test(table))
      .flatMap((table) =>
        [...table.matchAll(/^\tchain (\S+) \{\n\t\ttype filter hook forward.*?^\t\}/gms)]
          .filter(([rules]) => !rules.includes('comment "mesh"'))
          .map(([, chain]) => `${table.split(' ', 2).join(' ')} ${chain}`),
      )
    for (const chain of lacking) sh(`nft 'insert rule ${chain} iifname wg0 accept comment mesh'`)
    return lacking.length > 0
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#listener.stop()
  }
}
