/** Words what Docker needs to use the agent's resolver, which an IPAM driver cannot tell it. */

import { readFile } from 'node:fs/promises'
import type { DnsMessage } from '../../adapters/api/proto/starling.ts'
import { parseResolvConf, resolvConfPath } from '../../config/files/resolv-conf.ts'

export async function dockerDnsLines({ addresses, domain }: DnsMessage): Promise<string[]> {
  const { search } = parseResolvConf(await readFile(resolvConfPath, 'utf8').catch(() => ''))
  const list = (texts: readonly string[]) => JSON.stringify([...new Set(texts)])
  // Without ndots, Docker answers by itself from the containers of this host, whatever their project.
  const [dns, domains, options] = [addresses, [domain, ...search], ['ndots:1']].map(list)
  return [
    'For names in Docker, add this to /etc/docker/daemon.json, and restart Docker:',
    '',
    `    "dns": ${dns}, "dns-search": ${domains}, "dns-opts": ${options}`,
    '',
    'Or add this to each service of a Compose file on this host:',
    '',
    `    dns: ${dns}`,
    `    dns_search: ${domains}`,
    `    dns_opt: ${options}`,
  ]
}
