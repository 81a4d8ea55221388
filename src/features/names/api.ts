/** Implements the API for listing the DNS names of the cluster's containers. */

import type { FeatureApi } from '../../api/feature.ts'
import { CallRefusedError } from '../../api/grpc-handlers.ts'
import { readProto } from '../../api/read-proto.ts'
import { toArrayWithoutBlocking } from '../../api/to-array.ts'
import { clusterDomain, clusterNameserverByFamily } from '../../core/addresses/dns-names.ts'
import { compareStrings } from '../../core/text/compare-strings.ts'
import type { AgentView } from '../../core/vocabulary/view.ts'
import files from './proto/files.json' with { type: 'json' }
import type { NameInfo } from './proto/starling.ts'

export const protoDefinition = {
  descriptor: readProto(new URL('./proto/starling.proto', import.meta.url)),
  files,
}

export const rpcHandlers: Required<FeatureApi>['rpcHandlers'] = ({ agentControl }) => ({
  Names: async ({ name }) => ({ names: await toNameInfoList(agentControl.view(), name) }),
})

export const buildStatusFields: FeatureApi['buildStatusFields'] = ({ names, ipam }) => {
  const gateways = ipam.subnets.map(({ gateway }) => gateway)
  const addresses = gateways.map(({ text }) => text)
  const nameservers = gateways.map(({ family }) => clusterNameserverByFamily[family].text)
  return { dns: names ? { addresses, domain: clusterDomain, nameservers } : null }
}

async function toNameInfoList(
  { names, services, nodes, own }: AgentView,
  only: string,
): Promise<NameInfo[]> {
  if (!names)
    throw new CallRefusedError('dns-off', 'this agent keeps no names: start it with --dns')
  const records = [own, ...nodes.map(({ record }) => record)]
  const nodeNames = new Map(records.map(({ origin, name }) => [origin, name]))
  const messages = await toArrayWithoutBlocking(
    Iterator.from(names.all(only)).flatMap(({ names: all, addresses, node }) => {
      return all
        .filter((name) => !only || name === only)
        .map((name) => {
          const ofService = services?.addressesOf(name) ?? []
          const texts = (ofService.length > 0 ? ofService : addresses).map(({ text }) => text)
          return { name, addresses: texts, node, nodeName: nodeNames.get(node) ?? '' }
        })
    }),
  )
  return messages.sort(
    (a, b) => compareStrings(a.name, b.name) || compareStrings(a.nodeName, b.nodeName),
  )
}
