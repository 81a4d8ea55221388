/** Shows services in the API. */

import type { FeatureApi } from '../../api/feature.ts'
import { CallRefusedError } from '../../api/grpc-handlers.ts'
import { readProto } from '../../api/read-proto.ts'
import { toArrayWithoutBlocking } from '../../api/to-array.ts'
import { clusterDomain } from '../../core/addresses/dns-names.ts'
import { compareStrings } from '../../core/text/compare-strings.ts'
import type { AgentView } from '../../core/vocabulary/view.ts'
import type { ServiceView } from '../offers.ts'
import files from './proto/files.json' with { type: 'json' }

export const protoDefinition = {
  descriptor: readProto(new URL('./proto/starling.proto', import.meta.url)),
  files,
}

declare module '../../ports/offers.ts' {
  interface ApisOfferedByFeatures {
    services?: {
      /** The services that have a container on this host. */
      localServices(): ServiceView[]
      /** The floating LAN addresses that this host currently holds for services. */
      heldLanAddresses(): string[]
      forget(name: string): void
    }
  }
}

export const rpcHandlers: Required<FeatureApi>['rpcHandlers'] = ({ agentControl, offers }) => ({
  Services: async ({ name }) => ({ services: await findServices(agentControl.view(), name) }),
  ForgetService: async ({ name }) => {
    const services = name === '' ? [] : await findServices(agentControl.view(), name)
    if (services.length === 0) throw new CallRefusedError('usage', 'name the service to forget')
    const [container] = services.flatMap(({ containers }) => containers)
    if (container) {
      const message = `${name} still has ${container.name} on ${container.nodeName}: remove its containers, or evict their dead host`
      throw new CallRefusedError('service-in-use', message)
    }
    for (const each of services) offers.services?.forget(each.name)
    return { services }
  },
})

export const mutatingCalls = ['ForgetService'] as const

export const buildStatusFields: FeatureApi['buildStatusFields'] = ({ services }) => ({
  services: services?.size ?? 0,
})

async function findServices({ services }: AgentView, query: string): Promise<ServiceView[]> {
  const all = await toArrayWithoutBlocking(Iterator.from(services?.all() ?? []))
  if (query === '') return all.sort((a, b) => compareStrings(a.name, b.name))
  const addresses =
    services?.addressesOf(
      query.toLowerCase().replace(/\.$/, '').replace(`.${clusterDomain}`, ''),
    ) ?? []
  const exact = all.filter(({ name }) => name === query)
  const found =
    exact.length > 0
      ? exact
      : all.filter((each) => addresses.some(({ text }) => each.addresses.includes(text)))
  if (found.length > 0) return found
  throw new CallRefusedError(
    'unknown-service',
    `no service is named ${query}: starling services lists them`,
  )
}
