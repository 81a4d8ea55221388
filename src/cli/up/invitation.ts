/**
 * Builds the invitation: the string of seeds, settings and cluster key that other hosts pass to `starling up --join`.
 */

import { resolveName } from '../../adapters/host/probe.ts'
import { isExplicitlySet } from '../../config/config.ts'
import {
  clusterWideSettingKeys,
  encodeInvitation,
  keyChangesFieldName,
  keyLineFieldName,
  settingsThatHostsMustShare,
} from '../../config/invitation.ts'
import { formatKeyChanges } from '../../config/key-changes.ts'
import { parseAddress } from '../../core/ip/address.ts'
import { encodeKeyChange } from '../../wire/cluster-key.ts'
import { offerOfInvitation } from '../../wire/key-history.ts'
import type { PeerInfo, StatusResponse } from '../../wire/proto/starling.ts'
import { parseSeedEndpoint } from '../../wire/seed.ts'
import type { UpCommandPlan } from './plan.ts'
import { unmaskedSettingValues } from './settings-conflicts.ts'

const maxSeedsInInvitation = 3
const maxAddressesPerSeed = 64

/**
 * Builds the invitation, the text that other hosts pass to `starling up --join`. Returns an empty string if this host
 * has no usable address. `status` is undefined if no agent is running.
 */
export function buildJoinInvitation(
  plan: UpCommandPlan,
  nextHops: readonly string[],
  seeds: readonly string[],
  status?: Pick<StatusResponse, 'keyIds' | 'staged'>,
): string {
  const own = [...plan.config.publicAddresses.map(({ text }) => text), ...nextHops].find(
    (text) => !text.startsWith('fe80:'),
  )
  if (own === undefined) return ''
  const keys = clusterWideSettingKeys(plan.schema).filter(
    (key) =>
      isExplicitlySet(plan, key) ||
      (settingsThatHostsMustShare(plan.schema).includes(key) &&
        unmaskedSettingValues(plan, key).length > 0),
  )
  const values = new Map(keys.map((key) => [key, unmaskedSettingValues(plan, key)]))
  const { clusterKey = '', keyChanges, staged } = plan.config
  const { changes, line } = offerOfInvitation(
    { key: clusterKey, changes: keyChanges },
    status?.keyIds,
  )
  // Tell the new host about the settings rollouts (`staged`) and key rotations that are still in progress.
  const pending = {
    staged: status?.staged ?? staged,
    [keyChangesFieldName]: formatKeyChanges(changes),
    [keyLineFieldName]: line ? [encodeKeyChange(line)] : [],
  }
  for (const [key, all] of Object.entries(pending)) {
    if (all.length > 0) values.set(key, all)
    else values.delete(key)
  }
  return encodeInvitation(
    values.set('seed', [...new Set([own, ...seeds])].slice(0, maxSeedsInInvitation)),
  )
}

/**
 * Replaces each seed address that no longer belongs to a cluster node with a live node's address. Working seeds are
 * kept, so that the `--join` string changes as rarely as possible.
 */
export async function replaceDeadSeeds(
  seeds: readonly string[],
  nodes: readonly PeerInfo[],
): Promise<string[]> {
  const found = await Promise.all(seeds.map(resolveSeedAddresses))
  const hasAnyAddress = (
    { seedAddresses, nextHops, address }: PeerInfo,
    addresses: readonly string[],
  ) =>
    [...seedAddresses, ...nextHops, address.split('/')[2]].some((one) =>
      addresses.includes(one ?? ''),
    )
  const kept = seeds.filter((_, at) => nodes.some((node) => hasAnyAddress(node, found[at] ?? [])))
  const spare = nodes
    .filter(({ self, liveness }) => !self && !['host-down', 'displaced'].includes(liveness))
    .filter((node) => !hasAnyAddress(node, found.flat()))
    .flatMap(({ seedAddresses }) => seedAddresses.slice(0, 1))
  return [...kept, ...spare.sort()].slice(0, seeds.length)
}

async function resolveSeedAddresses(seed: string): Promise<readonly string[]> {
  const { host = '' } = parseSeedEndpoint(seed) ?? {}
  const address = parseAddress(host)
  return address ? [address.text] : resolveName(host, maxAddressesPerSeed)
}
