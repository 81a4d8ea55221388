/** Chooses the address pool for a new cluster, or for a cluster that has outgrown its pool. */

import { contains, overlaps, type Prefix, parsePrefix, prefix } from './prefix.ts'

/**
 * Candidate pools, in order of preference. They avoid the defaults of Docker (172.17 to 172.31, 192.168), Swarm
 * (10.0), k3s (10.42), podman (10.88) and kubeadm (10.96). Pools in 10.128.0.0/9 come later, because Google Cloud uses
 * that range and the host's routes would not reveal the conflict.
 */
const candidatePools: readonly Prefix[] = [
  ...[48, 112, 64, 16, 224, 208, 192, 176, 160, 144].map((second) => `10.${second}.0.0/12`),
  '100.80.0.0/12',
  '198.18.0.0/15',
].flatMap((text) => parsePrefix(text) ?? [])

/**
 * True if `used` overlaps the pool. Ignores prefixes broader than /8, which are default routes or a VPN's split default
 * routes.
 */
export const doesPoolOverlapUsedPrefix = (pool: Prefix, used: Prefix): boolean =>
  used.length >= 8 && overlaps(used, pool)

/** Returns the first candidate pool that overlaps no `used` prefix, or undefined. */
export const findUnusedPool = (
  used: readonly Prefix[],
  preferred: readonly Prefix[] = [],
): Prefix | undefined =>
  [...preferred, ...candidatePools].find(
    (pool) => !used.some((each) => doesPoolOverlapUsedPrefix(pool, each)),
  )

/**
 * Returns the enclosing prefix of twice the size. Returns undefined if that prefix is too large for a pool or includes
 * public addresses.
 */
export function widenPoolByOneBit({ family, first, length }: Prefix): Prefix | undefined {
  const wider = prefix(family, first, length - 1)
  const isAllowed = family === 4 || wider.length >= 16
  return isAllowed && nonPublicRanges.some((space) => contains(space, wider)) ? wider : undefined
}

const nonPublicRanges: readonly Prefix[] = [
  ...['10.0.0.0/8', '172.16.0.0/12', '192.168.0.0/16'],
  ...['100.64.0.0/10', '198.18.0.0/15', 'fc00::/7'],
].flatMap((text) => parsePrefix(text) ?? [])
