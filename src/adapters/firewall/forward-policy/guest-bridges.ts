/**
 * Finds the bridges on which another program, such as Incus, LXD or libvirt, routes for its guests. Such a program
 * switches forwarding on too, which leaves no trace if starling did so first.
 */

import { existsSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { address } from '../../../core/ip/address.ts'
import { isStarlingBridgeName } from '../../../core/text/device-names.ts'
import { ignoreMissingFile } from '../../../ports/errors.ts'
import { readFileOrEmpty } from '../config-files.ts'
import { isNamedByDocker } from '../docker/bridges.ts'
import { parseNftTable } from '../nft-chains.ts'
import { runListing } from '../nft-listing.ts'
import { ignoreMissingProgram } from '../program.ts'

/** Returns the guests' bridges. `excluded` names the bridges of Docker and starling. */
export async function findGuestBridges(
  excluded: readonly string[],
  iptables: string,
): Promise<string[]> {
  const candidates = (await listBridges()).filter(
    (link) => !excluded.includes(link) && !isNamedByDocker(link) && !isStarlingBridgeName(link),
  )
  // Incus and LXD switch forwarding on for any bridge. For another program, NAT shows that it needs forwarding.
  const hasUsualName = (link: string) => /^(incus|lxd)br/.test(link)
  if (candidates.every(hasUsualName)) return candidates
  // Only a rule that was read admits guests.
  const { rules: natRules } = await readSourceNatRules(iptables)
  const isTranslated = (link: string) =>
    networksOf(link).some((network) => natRules.some((rule) => rule.includes(` ${network} `)))
  return candidates.filter((link) => hasUsualName(link) || isTranslated(link))
}

export const listBridges = async (): Promise<string[]> =>
  ((await readdir('/sys/class/net').catch(ignoreMissingFile)) ?? [])
    .filter((link) => /^[\w.-]+$/.test(link) && existsSync(`/sys/class/net/${link}/bridge`))
    .sort()

/** True if the bridge is older than Docker's default bridge. The kernel numbers interfaces as it creates them. */
export const isOlderThanDocker = (bridge: string): boolean =>
  ifindexOf(bridge) < ifindexOf('docker0')

export const ifindexOf = (link: string): number =>
  Number(readFileOrEmpty(`/sys/class/net/${link}/ifindex`) || Number.POSITIVE_INFINITY)

/** Returns the rules that masquerade or translate the source of IPv4 packets. */
export async function readSourceNatRules(
  iptables: string,
): Promise<{ rules: string[]; isComplete: boolean }> {
  let isComplete = true
  const read = async (...words: [string, ...string[]]) =>
    (await runListing(words)
      .catch(ignoreMissingProgram)
      .catch(() => {
        isComplete = false
      })) ?? '{}'
  const rules = (await read(`${iptables}-save`, '-t', 'nat')).split('\n')
  for (const chains of (await read('nft', 'list', 'chains')).split(/^table /m)) {
    const table = /^(?:ip|inet) (?!nat |kube-proxy |starling)\S+/.exec(chains)?.[0]
    if (!table || !chains.includes('type nat hook postrouting')) continue
    const listing = await read('nft', '--json', 'list', 'table', ...table.split(' '), '--terse')
    for (const chain of parseNftTable(listing, new Set()).chains.values())
      rules.push(...chain.map(({ text }) => text))
  }
  return { rules: rules.filter((rule) => /masquerade|snat/i.test(rule)), isComplete }
}

/** Returns the IPv4 networks that are routed to a link, also while it has no carrier. */
export function networksOf(link: string): string[] {
  const parse = (hex: string) => Buffer.from(hex, 'hex').readUInt32LE()
  return readFileOrEmpty('/proc/net/route')
    .split('\n')
    .map((line) => line.split('\t'))
    .filter(([name]) => name === link)
    .map(([, first = '', , , , , , mask = '']) => {
      const length = Math.clz32(~parse(mask))
      return `${address(4, BigInt(parse(first))).text}/${length}`
    })
}
