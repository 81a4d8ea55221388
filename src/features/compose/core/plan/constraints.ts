/** Reads the constraints with which a file places its services. */

import type { Service } from './project.ts'

interface HostConstraint {
  readonly host: string
  readonly isWanted: boolean
}

/** `hostNames` are the names under which a host is known. As in Swarm, their case does not matter. */
export const admitsHost = (service: Service, hostNames: readonly string[]): boolean =>
  hostConstraintsOf(service).every(({ host, isWanted }) => isNamed(hostNames, host) === isWanted)

export const isNamed = (hostNames: readonly string[], name: string): boolean =>
  hostNames.some((each) => each.toLowerCase() === name.toLowerCase())

export const pinnedHostOf = (service: Service): string | undefined =>
  hostConstraintsOf(service).find(({ isWanted }) => isWanted)?.host

export const unknownConstraintsOf = ({ deploy }: Service): string[] =>
  (deploy?.placement?.constraints ?? []).filter(
    (text) => !parseConstraint(text) && !alwaysTrue.test(text),
  )

const alwaysTrue = /^\s*node\.platform\.os\s*(==\s*linux|!=\s*windows)\s*$/i

const hostConstraintsOf = ({ deploy }: Service): HostConstraint[] =>
  (deploy?.placement?.constraints ?? []).flatMap((text) => parseConstraint(text) ?? [])

function parseConstraint(text: string): HostConstraint | undefined {
  const [, operator, host] = /^\s*node\.hostname\s*([=!]=)\s*(\S+)\s*$/i.exec(text) ?? []
  return host ? { host, isWanted: operator === '==' } : undefined
}
