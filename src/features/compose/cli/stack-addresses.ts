/** Releases the service addresses of a stack that is taken down, or `status` would miss its containers for a day. */

import { setTimeout as sleep } from 'node:timers/promises'
import { CodedError } from '../../../ports/errors.ts'
import {
  listContainers,
  listedDeclarationOf,
  projectFilterOf,
  serviceOf,
} from '../list-containers.ts'
import type { AgentCalls } from './agent-calls.ts'
import type { Host } from './host.ts'

export async function listAddressedServices({ engine }: Host, project: string): Promise<string[]> {
  // Compose reports a Docker that does not answer.
  const all = await listContainers(engine, projectFilterOf(project)).catch(() => [])
  return all.flatMap((each) =>
    listedDeclarationOf(each)?.isBalanced && each.Labels?.['starling.address'] === 'auto'
      ? `${serviceOf(each)}.${project}`
      : [],
  )
}

/** A service that still has containers after `withinMs` keeps its address. */
export async function releaseAddresses(
  agent: AgentCalls,
  services: readonly string[],
  withinMs: number,
): Promise<void> {
  const deadline = performance.now() + withinMs
  const release = (name: string): Promise<void> =>
    agent.forgetService(name).catch(async (thrown) => {
      if (!(thrown instanceof CodedError)) throw thrown
      if (thrown.code === 'service-in-use' && performance.now() < deadline)
        await sleep(100).then(() => release(name))
    })
  for (const name of new Set(services)) await release(name)
}
