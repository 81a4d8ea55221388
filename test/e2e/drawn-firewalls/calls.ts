/** The calls that are tried through each drawn firewall, and assertions about their outcomes. */

import assert from 'node:assert/strict'
import { families } from '../../../src/core/kernel/tables/table.ts'
import type { Call, Machine, Network, Outcome } from './network.ts'
import { services } from './rulesets.ts'

const callsBetween = (clients: readonly Machine[], servers: readonly Machine[]): Call[] =>
  clients.flatMap((client) =>
    servers
      .filter((server) => server !== client)
      .flatMap((server) =>
        families.flatMap((family) =>
          services.map((service): Call => {
            const protocol = service.startsWith('tcp') ? 'tcp' : 'udp'
            return { client, server, family, protocol, port: Number(service.slice(4)) }
          }),
        ),
      ),
  )

const members = ['direct', 'tunnelled', 'peer'] as const
const strangers = ['neighbour', 'printer', 'internet', 'branch', 'office', 'laptop'] as const
const others = ['neighbour', 'office', 'laptop', 'bystander'] as const

export const calls = {
  cluster: [...callsBetween(members, ['container']), ...callsBetween(['container'], members)],
  inbound: callsBetween(strangers, ['container']),
  toService: callsBetween(strangers, ['service']),
  transit: callsBetween(strangers, ['direct', 'tunnelled']),
  published: callsBetween(strangers, ['published']),
  outbound: callsBetween(['container'], strangers),
  ofHost: callsBetween(['host'], strangers),
  ofBystander: [
    ...callsBetween(['bystander'], ['printer', 'internet', 'branch']),
    ...callsBetween(['printer', 'internet', 'branch'], ['bystander']),
  ],
  dockers: callsBetween(['container', 'bystander'], ['container', 'bystander']),
  unrelated: callsBetween(others, others),
}
export const allCalls = Object.values(calls).flat()

export type Outcomes = (call: Call) => Outcome & { readonly arrives: boolean }

export async function measureCalls(network: Network): Promise<Outcomes> {
  const outcomes = await network.tryCalls(allCalls)
  const byName = new Map(allCalls.map((call, at) => [nameOf(call), outcomes[at]]))
  return (call) => {
    const outcome = byName.get(nameOf(call)) as Outcome
    return { ...outcome, arrives: outcome.arrivedFrom !== undefined }
  }
}

/** True if the destination of a container's call is open to the host itself, or to the runtime's default network. */
export const isOpenToOthers = (call: Call, outcomes: Outcomes): boolean =>
  (['host', 'bystander'] as const).some((client) => outcomes({ ...call, client }).arrives)

export const nameOf = ({ client, server, family, protocol, port }: Call): string =>
  `${client} to ${server}, IPv${family} ${protocol}/${port}`

export function expect(what: string, all: readonly Call[], holds: (call: Call) => boolean): void {
  const faults = all.filter((call) => !holds(call)).map(nameOf)
  assert.ok(faults.length === 0, `${what}: not for ${faults.length} calls, such as ${faults[0]}`)
}

export const expectSame = (
  when: string,
  all: readonly Call[],
  now: Outcomes,
  then: Outcomes,
): void =>
  expect(
    `${when}, the verdicts are the same`,
    all,
    (call) =>
      now(call).arrivedFrom === then(call).arrivedFrom &&
      now(call).isAnswered === then(call).isAnswered,
  )
