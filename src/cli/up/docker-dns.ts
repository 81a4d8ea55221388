/** Words what Docker's containers need to use the agent's resolver, which an IPAM driver cannot tell them. */

import type { DnsMessage } from '../../adapters/api/proto/starling.ts'

export function dockerDnsLines({ nameservers, addresses }: DnsMessage): string[] {
  // An agent of an earlier version has only its gateways.
  const [address] = [...nameservers, ...addresses]
  return [
    `Docker's containers find each other by name with --dns ${address}.`,
    'docs/compose.md has the lines for Compose.',
  ]
}
