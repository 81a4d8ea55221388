/** Follows Kubernetes' Pods, namespaces and NetworkPolicies, and passes their changes to the core. */

import type { DaemonContext } from '../../daemon/hooks.ts'
import { repeat } from '../../ports/clock.ts'
import type { Listener } from '../../ports/listener.ts'
import type { NetworkPolicy } from '../../ports/policy.ts'
import { ApiServer } from '../kubernetes/api-server.ts'
import { type Kind, Reflector } from '../kubernetes/reflector.ts'
import { addressesOf } from './core/pod-groups.ts'
import type { ObjectChange } from './core/pods.ts'
import { namespaceFacts, podReader, policyFacts } from './kubernetes-facts.ts'

export function followKubernetes({
  config,
  clock,
  tell,
  deliver,
}: DaemonContext): Listener & Pick<NetworkPolicy, 'find'> {
  const stop = new AbortController()
  const server = new ApiServer(stop.signal)
  const unlisted = new Set<string>()
  let changes: ObjectChange[] = []
  const reflect = <T extends object, Facts>(
    kind: Kind<T, Facts>,
    changeOf: (key: string, before: Facts | undefined, after: Facts | undefined) => ObjectChange,
  ): Reflector<T, Facts> => {
    unlisted.add(kind.plural)
    return new Reflector(server, kind, {
      ...{ clock, tell, rng: Math.random },
      each: (...change) => changes.push(changeOf(...change)),
      changed() {
        unlisted.delete(kind.plural)
        // Rules from only some kinds would be wrong.
        if (unlisted.size > 0) return
        deliver({ type: 'objects-changed', changes })
        changes = []
      },
    })
  }
  const pods = reflect(
    { plural: 'Pods', path: '/api/v1/pods', factsOf: podReader(config.name) },
    (key, before, after) => ({ kind: 'pod', key, before, after }),
  )
  const namespaces = reflect(
    { plural: 'namespaces', path: '/api/v1/namespaces', factsOf: namespaceFacts },
    (key, _, after) => ({ kind: 'namespace', key, after }),
  )
  const policies = reflect(
    {
      plural: 'NetworkPolicies',
      path: '/apis/networking.k8s.io/v1/networkpolicies',
      factsOf: policyFacts,
    },
    (key, _, after) => ({ kind: 'policy', key, after }),
  )
  const tasks = [pods, namespaces, policies].map((each) => repeat(clock, () => each.round()))
  return {
    find: (name) =>
      [...pods.objects.keys().filter((key) => key === name || key.endsWith(`/${name}`))]
        .map((key) => ({ name: key, addresses: addressesOf(pods.objects.get(key)?.facts) }))
        .filter(({ addresses }) => addresses.length > 0),
    async close() {
      stop.abort()
      await Promise.all(tasks.map((task) => task.stop()))
    },
  }
}
