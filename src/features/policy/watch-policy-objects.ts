/** Follows Kubernetes' Pods, namespaces and NetworkPolicies, and passes their changes to the core. */

import type { DaemonContext } from '../../daemon/hooks.ts'
import { runRepeatedly } from '../../ports/clock.ts'
import type { ClosableListener } from '../../ports/listener.ts'
import { KubernetesClient } from '../kubernetes/kubernetes-client.ts'
import { type KubernetesResourceKind, Reflector } from '../kubernetes/reflector.ts'
import type { ContainerPolicyLookup } from './api.ts'
import { podAddressesOf } from './core/identities/pods/pod-index.ts'
import type { KubernetesObjectChange } from './core/identities/pods/pod-policy-source.ts'
import {
  convertNetworkPolicy,
  createPodFieldExtractor,
  extractNamespaceLabels,
} from './kubernetes-fields.ts'

/**
 * A problem is reported if the initial listing of Kubernetes objects takes longer than this. A healthy API server is
 * faster, unless the cluster is very large.
 */
const initialListGraceMs = 5_000

export function watchPolicyObjects({
  config,
  clock,
  reportProblem,
  deliver,
}: DaemonContext): ClosableListener & Pick<ContainerPolicyLookup, 'find'> {
  const stop = new AbortController()
  const server = new KubernetesClient(stop.signal)
  const unlisted = new Set<string>()
  /** One function for each kind of Kubernetes resource. Each returns all current objects of its kind. */
  const snapshotFunctions: (() => KubernetesObjectChange[])[] = []
  let changes: KubernetesObjectChange[] = []
  let isLate = false
  const reportUnlisted = () => {
    if (isLate && unlisted.size > 0) deliver({ type: 'lists-late', kinds: [...unlisted] })
  }
  const cancel = clock.schedule(clock.now() + initialListGraceMs, () => {
    isLate = true
    reportUnlisted()
  })
  const reflect = <T extends object, Facts>(
    kind: KubernetesResourceKind<T, Facts>,
    changeOf: (key: string, after: Facts | undefined) => KubernetesObjectChange,
  ): Reflector<T, Facts> => {
    const reflector: Reflector<T, Facts> = new Reflector(server, kind, {
      clock,
      reportProblem,
      rng: Math.random,
      // Deliver nothing until all kinds have been listed, because rules built from only some kinds would be wrong.
      onObjectChange(key, after) {
        if (unlisted.size === 0) changes.push(changeOf(key, after))
      },
      onChange() {
        const isFirst = unlisted.delete(kind.plural)
        if (isFirst) reportUnlisted()
        if (unlisted.size > 0) return
        deliver({
          type: 'objects-changed',
          changes: isFirst ? snapshotFunctions.flatMap((copy) => copy()) : changes,
        })
        changes = []
      },
    })
    unlisted.add(kind.plural)
    snapshotFunctions.push(() =>
      [...reflector.objects].map(([key, { facts }]) => changeOf(key, facts)),
    )
    return reflector
  }
  const pods = reflect(
    { plural: 'Pods', path: '/api/v1/pods', extractFields: createPodFieldExtractor(config.name) },
    (key, after) => ({ kind: 'pod', key, after }),
  )
  const namespaces = reflect(
    { plural: 'namespaces', path: '/api/v1/namespaces', extractFields: extractNamespaceLabels },
    (key, after) => ({ kind: 'namespace', key, after }),
  )
  const policies = reflect(
    {
      plural: 'NetworkPolicies',
      path: '/apis/networking.k8s.io/v1/networkpolicies',
      extractFields: convertNetworkPolicy,
    },
    (key, after) => ({ kind: 'policy', key, after }),
  )
  const tasks = [pods, namespaces, policies].map((each) =>
    runRepeatedly(clock, () => each.listAndWatch()),
  )
  return {
    find: (name) =>
      [...pods.objects.keys().filter((key) => key === name || key.endsWith(`/${name}`))]
        .map((key) => ({ name: key, addresses: podAddressesOf(pods.objects.get(key)?.facts) }))
        .filter(({ addresses }) => addresses.length > 0),
    async close() {
      cancel()
      stop.abort()
      await Promise.all(tasks.map((task) => task.stop()))
    },
  }
}
