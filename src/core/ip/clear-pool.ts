/** Chooses the pool of a new cluster. */

import { overlaps, type Prefix, parsePrefix } from './prefix.ts'

/**
 * None touches the defaults of Docker (172.17 to 172.31, 192.168), Swarm (10.0), k3s (10.42), podman (10.88) or
 * kubeadm (10.96). Google Cloud uses 10.128.0.0/9 without routes that show it, so that half comes later.
 */
const candidates: readonly Prefix[] = [
  ...[48, 112, 64, 16, 224, 208, 192, 176, 160, 144].map((second) => `10.${second}.0.0/12`),
  '100.80.0.0/12',
  '198.18.0.0/15',
].flatMap((text) => parsePrefix(text) ?? [])

/** A prefix broader than /8 is a default route, or a VPN's half of one. */
export const clashesWith = (pool: Prefix, used: Prefix): boolean =>
  used.length >= 8 && overlaps(used, pool)

/** Returns undefined if all are in use. */
export const clearPool = (
  used: readonly Prefix[],
  preferred: readonly Prefix[] = [],
): Prefix | undefined =>
  [...preferred, ...candidates].find((pool) => !used.some((each) => clashesWith(pool, each)))
