/** Trims what a release has reported about its host to the facts that its stored files must give back. */

import type { NameInfo } from '../../../../src/features/names/proto/starling.ts'
import type { ServiceInfo } from '../../../../src/features/services/proto/starling.ts'
import type {
  ClaimInfo,
  LeaseInfo,
  PeerInfo,
  StatusResponse,
} from '../../../../src/wire/proto/starling.ts'

/** The `--json` output of the commands. A release that lacks a command or a field reports nothing for it. */
export interface Answers {
  readonly status: Omit<StatusResponse, 'inabilities'>
  readonly claims: readonly ClaimInfo[]
  readonly peers: readonly PeerInfo[]
  readonly leases: readonly LeaseInfo[]
  readonly names?: readonly NameInfo[]
  readonly services?: readonly ServiceInfo[]
  readonly policy?: readonly { addresses: readonly string[]; ingress: Admitted; egress: Admitted }[]
  readonly settings: readonly { key: string; value: unknown; from: string }[]
}

interface Admitted {
  readonly isolated: boolean
  readonly allowed: readonly { readonly peers: string }[]
}

/** The contents of `reported.json`. */
export interface Report {
  readonly recordedAt: string
  readonly agent: ReturnType<typeof summarize>
  /** The output of `admin admit` and `admin revoke`. */
  readonly certificate: string
  readonly revocation: string
  /** From `docker inspect`. */
  readonly containers: readonly {
    readonly id: string
    readonly mac: string
    readonly labels: Readonly<Record<string, string>>
  }[]
  /** From the call `ComposeProject` for the project `shop`. */
  readonly compose?: { readonly formerMacs?: readonly object[] }
  /** From `ufw show added`. */
  readonly ufwRules: readonly string[]
}

export function summarize({ status, ...answers }: Answers) {
  const names = answers.names?.map(pick('name', 'addresses', 'nodeName'))
  return {
    node: pick('node', 'name', 'cluster', 'claims', 'announced', 'tombstones')(status),
    keys: {
      ...pick('admission', 'keyIds', 'lockedOut')(status),
      wireguard: status.encryption?.publicKey,
    },
    settings: Object.fromEntries(
      answers.settings.flatMap(({ key, value, from }) => (from === 'file' ? [[key, value]] : [])),
    ),
    staged: status.staged,
    claims: sortBy(answers.claims, 'prefix').map(pick('prefix', 'name', 'state', 'confirmedAt')),
    peers: sortBy(answers.peers, 'name').map(pick('name', 'node', 'subnets', 'announced')),
    subnets: status.subnets.map(pick('prefix', 'used', 'resting')),
    leases: sortBy(answers.leases, 'address').map(
      pick('address', 'door', 'network', 'id', 'interface', 'name', 'since', 'mac', 'names'),
    ),
    ownNames: names?.filter(({ nodeName }) => nodeName === status.name),
    namesOfPeers: names?.filter(({ nodeName }) => nodeName !== status.name),
    services: answers.services?.map(({ name, addresses, containers, lan }) => ({
      name,
      addresses,
      containers: containers.map(pick('name', 'addresses')),
      lan: lan.map(({ address }) => address),
    })),
    policy:
      answers.policy &&
      Object.fromEntries(
        answers.policy.map(({ addresses, ingress, egress }) => [
          addresses[0],
          { ingress: listPeers(ingress), egress: listPeers(egress) },
        ]),
      ),
  }
}

const listPeers = (admitted: Admitted | undefined) =>
  admitted?.isolated ? admitted.allowed.map(({ peers }) => peers) : 'open'

const pick =
  <Key extends string>(...keys: readonly Key[]) =>
  <T extends Record<Key, unknown>>(from: T): Pick<T, Key> =>
    Object.fromEntries(keys.map((key) => [key, from[key]])) as Pick<T, Key>

const sortBy = <Key extends string, T extends Record<Key, string>>(all: readonly T[], key: Key) =>
  all.toSorted((a, b) => (a[key] < b[key] ? -1 : 1))
