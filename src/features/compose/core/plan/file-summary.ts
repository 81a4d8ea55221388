/** Sums up a file for the agent, which compares it with the files of other hosts. */

import { nameWord } from '../../../../core/addresses/declared-networks.ts'
import { isDataMount } from '../data-mounts.ts'
import { digestOf } from '../list.ts'
import type { FileService } from '../local-services.ts'
import type { Plan } from './networks.ts'
import type { Service } from './project.ts'
import { isGlobal } from './stack.ts'

export const hasData = ({ volumes = [] }: Service): boolean => volumes.some(isDataMount)

/** An alias with a dot is left out, because it may stand in for an outside name only while its container runs. */
export const aliasWordsOf = ({ members }: Plan, active: readonly string[]): string[] =>
  members
    .filter(({ name }) => active.includes(name))
    .flatMap(({ name: service, service: { hostname, container_name }, declaration }) =>
      declaration.networks.flatMap(({ name: network, aliases }) =>
        [...aliases, hostname, container_name].flatMap((name) =>
          name && name !== service && !name.includes('.') ? nameWord({ network, name }) : [],
        ),
      ),
    )

export function summarizeFile({ project, members, host }: Plan): {
  members: string[]
  services: FileService[]
  networks: string[]
  internalNetworks: string[]
} {
  const describeNetwork = (key: string): string => {
    const { name, internal = false } = project.networks.get(key) ?? {}
    return `${name} ${internal}`
  }
  return {
    members: members.map(({ name }) => name),
    services: Array.from(project.services, ([name, service]) => ({
      name,
      networks: digestOf(
        Object.keys(service.networks ?? {})
          .map(describeNetwork)
          .sort()
          .join(),
      ),
      hasData: hasData(service),
      isGlobal: isGlobal(service),
    })),
    networks: Array.from(project.networks.values(), ({ name }) => name),
    // A network that is internal only because another project says so is left out, or it would stay so for ever.
    internalNetworks: [...project.networks.values()].flatMap(({ name, external, internal }) =>
      (external ? host.dockerNetworks.get(name)?.internal : internal) ? name : [],
    ),
  }
}
