/** Implements the calls that `starling compose` makes. */

import type { FeatureApi } from '../../api/feature.ts'
import { CallRefusedError } from '../../api/grpc-handlers.ts'
import { readProto } from '../../api/read-proto.ts'
import { errorMessageOf } from '../../ports/errors.ts'
import type { AssignedProject } from './core/local-services.ts'
import { isReserved } from './core/plan/placement.ts'
import files from './proto/files.json' with { type: 'json' }
import type {
  AssignComposeRequest,
  ComposeProjectResponse,
  FormerMacInfo,
} from './proto/starling.ts'

export const protoDefinition = {
  descriptor: readProto(new URL('./proto/starling.proto', import.meta.url)),
  files,
}

declare module '../../ports/offers.ts' {
  interface ApisOfferedByFeatures {
    compose?: {
      /** Says why the services that this host was given are unknown. */
      readError(): Promise<string | undefined>
      /** Resolves once the agent knows the present state of this host's containers. */
      settle(): Promise<void>
      /** Undefined until Docker has answered. */
      directoryOnHost(): Promise<string | undefined>
      dockerNetwork(): Promise<ComposeProjectResponse['network']>
      storedProject(name: string): AssignedProject | undefined
      formerMacsOf(project: string): readonly FormerMacInfo[]
      assign(request: AssignComposeRequest): Promise<void>
    }
  }
}

export const rpcHandlers: Required<FeatureApi>['rpcHandlers'] = ({ agentControl, offers }) => {
  const requireFeature = async () => {
    const { compose, names, self } = agentControl.view()
    const { compose: host } = offers
    if (!compose || !names || !host)
      throw new CallRefusedError('dns-off', 'this agent keeps no names: run starling set dns=true')
    const error = await host.readError()
    if (error) throw new CallRefusedError('compose-refused', error)
    return { compose, host, self }
  }
  return {
    ComposeProject: async ({ project, services, networks, existingNetworks, allServices }) => {
      const { compose, host, self } = await requireFeature()
      const directory = (await host.directoryOnHost()) ?? ''
      await host.settle()
      const requested = new Set(services)
      const stored = host.storedProject(project)
      return {
        placements: compose
          .placementsIn(project, services)
          .map((placement) => ({ ...placement, own: placement.node === self }))
          .filter(({ service }) => allServices || requested.has(service))
          .filter((placement) => !(placement.own && isReserved(placement))),
        internalNetworks: networks.filter((network) =>
          compose.isInternal({ network, project, isInDocker: existingNetworks.includes(network) }),
        ),
        unfinished: stored?.unfinished ?? [],
        knownServices: stored?.file?.services.map(({ name }) => name) ?? [],
        pools: agentControl.view().own.pools.map(({ prefix }) => prefix.text),
        files: compose.fileDigestsOf(project).filter(({ node }) => node !== self),
        formerMacs: host.formerMacsOf(project),
        foreignNames: compose.foreignNamesFor(project),
        labelReadersElsewhere: compose.labelReadersElsewhere,
        sharedPrefixes: agentControl.view().sharedLabels?.prefixes ?? [],
        unprotected: compose.whyUnprotected() ?? '',
        complete: compose.isComplete && directory !== '',
        directory,
        network: await host.dockerNetwork(),
        nodes: project ? [] : compose.nodesWithServices,
      }
    },
    AssignCompose: async (request) => {
      const { host } = await requireFeature()
      // The names become part of file names.
      const services = [...request.add, ...request.mounts.map(({ service }) => service)]
      if (!request.mounts.every(({ kind }) => kind === 'resolv' || kind === 'hosts'))
        throw new CallRefusedError('usage', 'the kind of a mounted file must be resolv or hosts')
      if (!/^[\w-]+$/.test(request.project) || !services.every((name) => /^[\w.-]+$/.test(name)))
        throw new CallRefusedError(
          'usage',
          'use only letters, digits, _ and - in the names of projects and services',
        )
      await host.assign(request).catch((thrown) => {
        throw new CallRefusedError(
          'unwritable',
          `the agent cannot store the project (${errorMessageOf(thrown)}): check its disk`,
        )
      })
      return {}
    },
  }
}

export const mutatingCalls = ['AssignCompose'] as const

export const buildStatusFields: FeatureApi['buildStatusFields'] = () => ({})
